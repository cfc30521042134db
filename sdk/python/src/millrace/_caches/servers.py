"""Which server a URI means. This follows the lookups of the AWS SDK and of Hadoop."""

import contextlib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote
from xml.etree import ElementTree

from .._kinds import LOCATING, SIGNATURE, SPELLINGS, VARIABLES


def canonical(uri: str) -> str:
    """Return the URI that the program binds for one as people paste it."""
    if re.search(SIGNATURE, uri) and not uri.startswith(("file:", "hdfs:")):
        raise ValueError(  # before it is in a process list
            'credentials do not belong in the URI: leave out all from the "?" on, '
            "and name a SAS with sas_token_env or sas_token_file"
        )
    plain = unquote(re.split("[?#]", uri)[0]) if uri.startswith("https://") else uri
    for pattern, template in SPELLINGS:
        if found := re.fullmatch(pattern, plain, re.DOTALL):
            uri = found.expand(template)
            break
    return uri.rstrip("/") if "://" in uri.rstrip("/") else uri


def server_of(uri: str, options: Mapping[str, str], environ: Mapping[str, str]) -> str:
    """Return the endpoint, AWS partition or NameNodes of a URI; "" for a directory."""
    scheme, _, rest = uri.partition("://")
    if scheme == "s3":
        return re.sub(r"(?<=://)[^/]*@", "", _endpoint(options, environ)).rstrip("/")
    if scheme == "hdfs":
        return ",".join(sorted(map(str.strip, _namenodes(rest.split("/")[0], options, environ))))
    if scheme in VARIABLES:
        values = [options[name] for name in sorted(LOCATING & options.keys())]
        values += [
            environ[name] for name in sorted(environ) if re.match(VARIABLES[scheme][0], name)
        ]
        return " ".join(filter(None, map(_without_secrets, values)))
    return ""


def _without_secrets(value: str) -> str:
    """Return a name, a URL, or the fields of a connection string that locate its server."""
    fields = (field.strip() for field in value.split(";"))
    locating = re.compile(r"(?i)[^=]*$|\w*(name|endpoint|suffix)=")
    return re.sub(r"(?<=://)[^/]*@|\?[^;]*", "", ";".join(filter(locating.match, fields)))


def identity_of(uri: str, options: Mapping[str, str], environ: Mapping[str, str]) -> dict[str, str]:
    """Return the profile or the user that signs in at the server, unless that is the default."""
    scheme = uri.partition("://")[0]
    if scheme == "s3" and (profile := _aws_profile(options, environ)) != "default":
        return {"profile": profile}
    if scheme == "hdfs" and (user := options.get("user") or environ.get("HADOOP_USER_NAME")):
        return {"user": user}
    return {}


def _aws_profile(options: Mapping[str, str], environ: Mapping[str, str]) -> str:
    """Return the name of the profile that applies."""
    chosen = environ.get("AWS_PROFILE") or environ.get("AWS_DEFAULT_PROFILE")
    return options.get("profile") or ("credentials_file" not in options and chosen) or "default"


def _endpoint(options: Mapping[str, str], environ: Mapping[str, str]) -> str:
    if "endpoint" in options:
        return options["endpoint"]
    profile = _profile_settings(options, environ)
    ignore = "ignore_configured_endpoint_urls"
    endpoint = (
        environ.get("AWS_ENDPOINT_URL_S3")
        or environ.get("AWS_ENDPOINT_URL")
        or profile.get("endpoint_url")
    )
    ignored = environ.get(f"AWS_{ignore.upper()}") or profile.get(ignore, "")
    if endpoint and ignored.lower() != "true":
        return endpoint
    region = options.get("region") or environ.get("AWS_REGION") or environ.get("AWS_DEFAULT_REGION")
    # The names of buckets are unique within a partition.
    partition = re.match(r"cn|eusc|us-gov|\w+-iso\w?", region or profile.get("region", ""))
    return f"AWS {partition[0]}" if partition else "AWS"


def _profile_settings(options: Mapping[str, str], environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of the profile, with S3's own endpoint as endpoint_url."""
    name = _aws_profile(options, environ)
    if "credentials_file" in options:
        return _sections(options["credentials_file"]).get(name, {})
    home = environ.get("HOME") or os.path.expanduser("~")
    config = _sections(environ.get("AWS_CONFIG_FILE") or f"{home}/.aws/config")
    keys = _sections(environ.get("AWS_SHARED_CREDENTIALS_FILE") or f"{home}/.aws/credentials")
    settings = config.get("default", {}) if name == "default" else {}
    settings = settings | config.get(f"profile {name}", {}) | keys.get(name, {})
    if own := config.get(f"services {settings.get('services')}", {}).get("s3.endpoint_url"):
        settings["endpoint_url"] = own
    return settings


def _sections(file: str) -> dict[str, dict[str, str]]:
    """Parse a file of AWS; a nested key is "outer.inner".

    configparser knows no nesting, and refuses lines that the SDK skips.
    """
    sections: dict[str, dict[str, str]] = {}
    section: dict[str, str] = {}
    outer = ""
    with contextlib.suppress(OSError):
        for line in Path(file).read_text("utf-8", "replace").splitlines():
            line = re.sub(r"(^|\s)[#;].*", "", line).rstrip()
            if header := re.match(r"\s*\[(.*?)\]", line):
                section, outer = sections.setdefault(" ".join(header[1].split()), {}), ""
            elif pair := re.match(r"(\s*)(\w+)\s*[=:]\s*(.*)", line):
                key, value = pair[2].lower(), pair[3].strip("\"'")
                if pair[1] and outer:
                    section[f"{outer}.{key}"] = value
                else:
                    section[key], outer = value, "" if value else key
    return sections


def _namenodes(authority: str, options: Mapping[str, str], environ: Mapping[str, str]) -> list[str]:
    if "namenodes" in options:
        return options["namenodes"].split(",")
    home = environ.get("HADOOP_HOME")
    conf = _hadoop_conf(options.get("conf_dir") or environ.get("HADOOP_CONF_DIR"))
    conf = conf or _hadoop_conf(home and f"{home}/conf")
    authority = authority or conf.get("fs.defaultFS", "").removeprefix("hdfs://").split("/")[0]
    prefix = f"dfs.namenode.rpc-address.{authority}."
    return [address for key, address in conf.items() if key.startswith(prefix)] or [authority]


def _hadoop_conf(directory: str | None) -> dict[str, str]:
    conf = {}
    for name in ("core-site.xml", "hdfs-site.xml", "mapred-site.xml") if directory else ():
        with contextlib.suppress(OSError, ElementTree.ParseError):  # the program reports that
            for found in ElementTree.parse(f"{directory}/{name}").iter("property"):
                conf[found.findtext("name", "")] = found.findtext("value", "")
    return conf
