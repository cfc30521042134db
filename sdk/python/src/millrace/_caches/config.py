"""What identifies a private cache, and what may change while it stays the same one."""

import hashlib
import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from .._kinds import IDENTIFYING, LOCATING, PATHS, VARIABLES, WRITING
from .servers import canonical, identity_of, server_of

_NETWORK_VARIABLES = "SSL_CERT_|(?i:(https?|no)_proxy$)"

# The variables by which the program reaches a server and signs in there, by scheme.
_ACCESS_VARIABLES = {
    "s3": "AWS_(ACCESS_KEY|SECRET_|SESSION_TOKEN|ROLE_ARN|WEB_IDENTITY_|CONTAINER_|CA_BUNDLE"
    "|CONFIG_FILE|SHARED_CREDENTIALS_FILE|(DEFAULT_)?REGION|USE_|ENDPOINT_URL_STS)"
    f"|{_NETWORK_VARIABLES}",
    "hdfs": "HADOOP_CONF_DIR|HADOOP_HOME|KRB5_CONFIG",
} | {scheme: "|".join([*both, _NETWORK_VARIABLES]) for scheme, both in VARIABLES.items()}


@dataclass(frozen=True)
class Config:
    """How a cache runs, or how a program wants it to. It holds no secret."""

    uri: str
    server: str | None
    """None where a stopped cache of an earlier release has not recorded it."""
    view: dict[str, str]
    """The identifying options, and the profile or user that the environment chooses."""
    options: dict[str, str]
    """Of the under-store, without those for writing."""
    writing: dict[str, str]
    """Empty for a reader."""
    limits: dict[str, str]
    """size, memory and idle_exit, as far as they were named."""
    access: str
    """A digest of the keys, and of what else the program reads only when it starts."""

    @classmethod
    def of(
        cls,
        uri: str,
        options: Mapping[str, object],
        limits: Mapping[str, str],
        environ: Mapping[str, str],
    ) -> Config:
        """Return what the arguments of millrace.local mean in an environment."""
        uri = canonical(uri)
        given = {k: _text(k, v) for k, v in options.items() if v not in ("", None)}
        writes = given.get("write", "read-only") != "read-only"
        writing = WRITING | {"copies"} if given.get("write") == "back" else WRITING
        return cls(
            uri,
            server_of(uri, given, environ),
            {k: v for k, v in given.items() if k in IDENTIFYING} | identity_of(uri, given, environ),
            {k: v for k, v in given.items() if k not in writing},
            {k: v for k, v in given.items() if k in writing and writes},
            dict(limits),
            _access(uri, given, environ),
        )

    def __str__(self) -> str:
        where = f" at {self.server}" if self.server else ""
        view = " ".join(f"{k}={v}" for k, v in sorted(self.view.items()))
        return self.uri + where + (f" with {view}" if view else "")

    @property
    def name(self) -> str:
        """The name of a new data directory."""
        word = re.sub(r"[^A-Za-z0-9.-]+", "-", self.uri.partition("://")[2]).strip("-")[:40]
        return f"{word}-{_digest(self.uri, self.server, self.view)[:12]}"

    @property
    def keeps_files(self) -> bool:
        """Whether the data directory can have the only copy of a file."""
        return self.uri.startswith("native:") or self.writing.get("write") == "back"

    def in_environment(self, environ: Mapping[str, str]) -> Config:
        """Return what the same arguments mean in another environment."""
        return self.of(self.uri, self.options | self.writing, self.limits, environ)

    def has_source_of(self, wanted: Config) -> bool:
        """Tell whether both are of the same objects."""
        return self.uri == wanted.uri and self.server in (None, wanted.server)

    def serves(self, wanted: Config) -> bool:
        """Tell whether a program that wants that may read from a cache that runs like this."""
        return self.has_source_of(wanted) and self.view == wanted.view

    def satisfies(self, wanted: Config) -> bool:
        """Tell whether all that a program has named is in effect."""
        return (
            self.access == wanted.access
            and wanted.writing in ({}, self.writing)
            and wanted.limits.items() <= self.limits.items()
            and wanted._tuning.items() <= self.options.items()
        )

    def after(self, last: Config, *, overriding: bool) -> Config:
        """Return how to restart a cache for this program, so that others keep what they named.

        overriding decides about settings that both have. Nobody writes with a reader's keys.
        """
        low, high = (last, self) if overriding else (self, last)
        return replace(
            self,
            options=self.options | low._tuning | high._tuning,
            limits=low.limits | high.limits,
            writing=self.writing or (last.writing if last.access == self.access else {}),
        )

    @property
    def _tuning(self) -> dict[str, str]:
        return {k: v for k, v in self.options.items() if k not in LOCATING | IDENTIFYING}


def _text(option: str, value: object) -> str:
    text = str(value)
    if option in PATHS:
        return os.path.abspath(text)
    return text.lower() if text in ("True", "False") else text


def _access(uri: str, options: Mapping[str, str], environ: Mapping[str, str]) -> str:
    scheme, _, rest = uri.partition("://")
    if scheme not in _ACCESS_VARIABLES:
        return _digest(os.path.realpath(rest))  # a link such as "latest" may have been moved on
    names = list(filter(re.compile(_ACCESS_VARIABLES[scheme]).match, environ))
    if options.keys() & {"profile", "credentials_file", "access_key_env"}:  # which overrule these
        names = [n for n in names if not n.startswith(("AWS_ACCESS", "AWS_SECRET", "AWS_SESSION"))]
    names += [v for k, v in options.items() if k.endswith("_env")]
    return _digest({name: environ[name] for name in names if environ.get(name)})


def _digest(*values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()
