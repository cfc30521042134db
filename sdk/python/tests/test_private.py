"""Private caches, started and shared by programs that know only a URI."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import Cluster, python
from millrace._private import PrivateCache
from programs import S3, wait

READ = """
import sys, millrace
fs = millrace.local(sys.argv[1], endpoint=sys.argv[2], idle_exit="2s", size="1GiB")
print(fs.cat_file("/a.txt").decode(), fs.data_dir)
"""


def test_three_lines_share_one_cache(
    s3: S3, tmp_path: Path, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    s3.client().put_object(Bucket=s3.bucket, Key="private/a.txt", Body=b"hello")
    # Settings that are for another cluster are not for this one.
    env = s3.env | {"XDG_CACHE_HOME": str(tmp_path / "c"), "MILLRACE_MASTERS": "127.0.0.1:1"}
    command = [sys.executable, "-c", READ, f"s3://{s3.bucket}/private", s3.endpoint]
    programs = [
        subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) for _ in range(4)
    ]
    said = [p.communicate()[0].split() for p in programs]
    assert [s[0] for s in said] == ["hello"] * 4
    data_dir = Path(said[0][1])
    assert {s[1] for s in said} == {str(data_dir)}
    assert data_dir.parent == tmp_path / "c" / "millrace"
    log = data_dir / "log"
    assert log.read_text().count("msg=leading") == 1, "more than one was started"
    wait(lambda: "the gateway is idle" in log.read_text(), "the end of a cache without users")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_other_users_are_not_served(tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.mkdir()
    code = """
import http.client, json, os, sys, millrace
fs = millrace.local(sys.argv[1], directory=sys.argv[2], idle_exit="2s", size="1GiB")
fs.ls("/")  # its connection keeps the cache running
roles = json.loads((fs.data_dir / "addresses.json").read_text())
pages = [
    (roles["master-0"]["http"], "/api/v1/ls?path=/"),
    (roles["gateway-0"]["webhdfs"], "/webhdfs/v1/?op=LISTSTATUS"),
    (roles["gateway-0"]["s3"], "/"),
]
for uid, status in [(0, 200), (65534, 403)]:
    os.seteuid(uid)
    for address, page in pages:
        server = http.client.HTTPConnection(address)
        server.request("GET", page)
        assert server.getresponse().status == status, (uid, page)
os.seteuid(0)
"""
    python(code, f"file://{source}", str(tmp_path / "c"))
    log = tmp_path / "c" / "log"
    wait(lambda: "the gateway is idle" in log.read_text(), "the end of a cache without users")


def test_a_cache_that_cannot_start_says_why(tmp_path: Path) -> None:
    cache = PrivateCache(f"file://{tmp_path}/nothing", tmp_path / "c", size="1GiB")
    with pytest.raises(OSError, match=r"nothing: no such file"):
        cache.start()


def test_certificates_of_another_cluster_are_left_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    security = tmp_path / ".millrace" / "security"
    security.mkdir(parents=True)
    (security / "ca.crt").write_text("no process that reads this can start")
    monkeypatch.setenv("HOME", str(tmp_path))
    source = tmp_path / "source"
    source.mkdir()
    (source / "a").write_bytes(b"hello")
    code = """
import sys, millrace
fs = millrace.local(sys.argv[1], directory=sys.argv[2], idle_exit="2s", size="1GiB")
print(fs.cat_file("/a").decode())
"""
    assert python(code, f"file://{source}", str(tmp_path / "c")) == "hello\n"
    log = tmp_path / "c" / "log"
    wait(lambda: "the gateway is idle" in log.read_text(), "the end of a cache without users")
