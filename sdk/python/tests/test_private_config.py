"""Which arguments and environments mean the same private cache."""

import pytest

from millrace._caches.config import Config

AWS_CONFIG = """\
[default]
region = eu-west-1
a line that the SDK skips
[ profile  minio ]  # ours
endpoint_url = http://minio:9000/ ; the old one
[profile split]
  endpoint_url = http://all
  services = own
[services own]
sts =
  endpoint_url = http://sts
s3 =
  endpoint_url = http://s3
[profile china]
region = cn-north-1
"""


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("options", "environ", "server"),
    [
        ({}, {}, "AWS"),
        ({"region": "us-gov-west-1"}, {}, "AWS us-gov"),
        ({"profile": "china"}, {"AWS_PROFILE": "minio"}, "AWS cn"),
        ({}, {"AWS_PROFILE": "minio"}, "http://minio:9000"),
        ({"profile": "split"}, {}, "http://s3"),
        ({"profile": "split"}, {"AWS_ENDPOINT_URL": "http://me:secret@a"}, "http://a"),
        ({}, {"AWS_ENDPOINT_URL": "http://a", "AWS_ENDPOINT_URL_S3": "http://b"}, "http://b"),
        ({"endpoint": "http://c/"}, {"AWS_ENDPOINT_URL_S3": "http://b"}, "http://c"),
        ({"profile": "minio"}, {"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"}, "AWS"),
    ],
)
def test_the_server_of_a_bucket(tmp_path, newline, options, environ, server) -> None:
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(AWS_CONFIG, newline=newline)
    assert Config.of("s3://b", options, {}, environ | {"HOME": str(tmp_path)}).server == server


def test_the_namenodes_of_a_nameservice(tmp_path) -> None:
    conf = {"fs.defaultFS": "hdfs://ns"} | {f"dfs.namenode.rpc-address.ns.{n}": n for n in "ba"}
    xml = "".join(
        f"<property><name>{k}</name><value>{v}</value></property>" for k, v in conf.items()
    )
    (tmp_path / "core-site.xml").write_text(f"<configuration>{xml}</configuration>")
    for uri, server in {"hdfs:///d": "a,b", "hdfs://ns/d": "a,b", "hdfs://h:1/d": "h:1"}.items():
        assert Config.of(uri, {}, {}, {"HADOOP_CONF_DIR": str(tmp_path)}).server == server


def config(uri="s3://b", environ=None, **options) -> Config:
    return Config.of(uri, {"endpoint": "http://a"} | options, {}, environ or {})


def test_what_identifies_a_cache() -> None:
    same = [config(), config("s3://b/"), config(write="through", acl="private"), config(region="x")]
    assert len({c.name for c in same}) == 1
    others = [config(), config("s3://b/p"), config(endpoint="http://b"), config(anonymous=True)]
    others += [config(freshness="never"), config(environ={"AWS_PROFILE": "p"})]
    assert len({c.name for c in others}) == len(others)


def test_what_needs_a_restart() -> None:
    running = config(write="through", max_requests=5)
    assert running.satisfies(config(environ={"AWS_BATCH_JOB_ID": "7", "AWS_PAGER": "less"}))
    assert not running.satisfies(config(max_requests=6))
    assert not running.satisfies(config(write="through", sse="AES256"))
    assert not running.satisfies(config(environ={"AWS_SESSION_TOKEN": "new"}))
    one, two = (config(environ={"K": key}, access_key_env="K") for key in "12")
    assert not one.satisfies(two)


def test_accounts_of_other_clouds_have_their_own_caches():
    def of(account, key):
        text = f"AccountName={account};AccountKey={key}==;BlobEndpoint=https://h/?sig={key}"
        return Config.of("az://data", {}, {}, {"AZURE_STORAGE_CONNECTION_STRING": text})

    first = of("one", "s3cret")
    assert first.server == "AccountName=one;BlobEndpoint=https://h/"
    assert not first.serves(of("two", "s3cret"))
    assert first.serves(of("one", "rotated"))
    assert not first.satisfies(of("one", "rotated"))


def test_pasted_urls_are_those_that_the_program_binds():
    def of(uri):
        return Config.of(uri, {}, {}, {}).uri

    lake = "abfss://box@acct.dfs.core.windows.net/a b"
    assert of("https://acct.blob.core.windows.net/box/a%20b/?x=y") == lake
    assert of("wasbs://box@acct.blob.core.windows.net/a b") == lake
    assert of("gcs://box/50%25") == "gs://box/50%25"
    with pytest.raises(ValueError, match="credentials do not belong") as refusal:
        of("https://acct.blob.core.windows.net/box?sv=1&sig=s3cret")
    assert "s3cret" not in str(refusal.value)
