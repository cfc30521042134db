"""Writing to a bucket and to a directory. What arrives there is read without Millrace."""

import errno
import gc
import gzip
import io
import json
import os
import random
import re
import socket
import struct
import subprocess
import sys
import uuid
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import fsspec
import numpy as np
import pandas as pd
import pytest
from fsspec.tests import abstract

import millrace
from conftest import Cluster, Gateway, python
from millrace import _trees
from millrace._connection import Connection
from millrace._connection import request as frame

LARGE = random.randbytes(3 << 20)


@dataclass
class Folder:
    """A directory of one test."""

    path: str
    stored: Callable[[], dict[str, bytes]]
    """returns the files that the under-store has there"""

    def __truediv__(self, name: str) -> str:
        return f"{self.path}/{name}"


@pytest.fixture(params=["/out", "/out-s3"])
def out(request: pytest.FixtureRequest, cluster: Cluster) -> Folder:
    name = uuid.uuid4().hex

    def in_directory() -> dict[str, bytes]:
        root = cluster.out / name
        return {str(p.relative_to(root)): p.read_bytes() for p in root.rglob("*") if p.is_file()}

    def in_bucket() -> dict[str, bytes]:
        s3 = cluster.out_s3.client()
        keys = [o["Key"] for o in s3.list_objects_v2(Bucket="out", Prefix=name).get("Contents", [])]
        return {
            key.partition("/")[2]: s3.get_object(Bucket="out", Key=key)["Body"].read()
            for key in keys
            if not key.endswith("/")
        }

    return Folder(f"{request.param}/{name}", in_directory if request.param == "/out" else in_bucket)


@pytest.fixture
def fs() -> Any:
    return fsspec.filesystem("millrace")


class TestOfFsspec(
    abstract.AbstractFixtures,
    abstract.AbstractCopyTests,
    abstract.AbstractPutTests,
    abstract.AbstractPipeTests,
    abstract.AbstractOpenTests,
):
    # These 64 try the patterns of fsspec itself, as those of get in test_fsspec.py do.
    test_copy_glob_edge_cases = test_put_glob_edge_cases = None

    @pytest.fixture
    def fs(self) -> Any:
        return fsspec.filesystem("millrace")

    @pytest.fixture
    def fs_path(self) -> str:
        return f"/out/{uuid.uuid4().hex}"


def test_a_file_is_what_a_local_one_would_be(client: Any, out: Folder, tmp_path: Path) -> None:
    r = random.Random(1)
    with client.create(out / "f") as ours, open(tmp_path / "f", "wb") as local:
        steps: list[Any] = [("write", LARGE * 3), ("write", np.ones((3, 4)))]
        for _ in range(15):
            steps += [("write", LARGE[: r.choice([0, 7, 700_000, 1 << 20])]) for _ in range(2)]
            steps.append(r.choice([("seek", r.randrange(12 << 20)), ("seek", -5, os.SEEK_END)]))
        steps.insert(20, ("truncate", 8_500_000))
        for step, *arguments in steps:
            assert getattr(ours, step)(*arguments) == getattr(local, step)(*arguments)
        assert not client.exists(out / "f")
    assert out.stored()["f"] == (tmp_path / "f").read_bytes() == client.read(ours.entry)


def test_modes_and_conditions(client: millrace.Client, out: Folder) -> None:
    name = "a b%41\n[ü]"
    first = client.write(out / name, b"1", "xb")
    with pytest.raises(FileExistsError):
        client.write(out / name, b"2", "xb")
    with client.create(first, "ab") as file:
        file.write(b"2")
        file.sync()
        assert out.stored() == {name: b"12"}
        file.write(b"3")
    assert client.read(out / name) == b"123"
    for change in (client.create, client.remove, lambda e: client.rename(e, out / "other")):
        with pytest.raises(millrace.StaleFileError):
            change(first)
    with pytest.raises(millrace.StaleFileError), client.create(out / name, "ab") as file:
        file.write(b"4")
        client.write(out / name, b"of somebody else")
    client.create(out / "empty", "xb").discard()
    client.write(out / "empty", b"", "xb")
    with pytest.raises(FileExistsError):
        client.rename(out / "empty", out / name, replace=False)
    assert out.stored() == {name: b"of somebody else", "empty": b""}


def test_names_that_are_no_utf8(client: millrace.Client, cluster: Cluster) -> None:
    client.rename(client.write(b"/out/\xff", b"x"), b"/out/\xfe")
    assert (cluster.out / os.fsdecode(b"\xfe")).read_bytes() == b"x"


@pytest.mark.parametrize("compression", [None, "gzip"])
@pytest.mark.parametrize("mode", ["w", "wb"])
def test_an_exception_discards(fs: Any, out: Folder, mode: str, compression: str | None) -> None:
    for opener, good in ((fs.open, "one"), (fsspec.open, "two")):
        with opener(f"millrace://{out / 'f'}", mode, compression=compression) as file:
            file.write(good if mode == "w" else good.encode())
        with (
            pytest.raises(KeyError),
            opener(f"millrace://{out / 'f'}", mode, compression=compression) as file,
        ):
            file.write("half" if mode == "w" else LARGE)
            raise KeyError
        assert (gzip.decompress if compression else bytes)(out.stored()["f"]) == good.encode()


def test_a_handler_of_an_exception_can_save(fs: Any, out: Folder) -> None:
    log = fs.open(out / "log", "w")
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        with fsspec.open(f"millrace://{out / 'checkpoint'}", "wb") as file:
            file.write(b"saved")
        log.write("interrupted")
        log.close()
    assert out.stored() == {"checkpoint": b"saved", "log": b"interrupted"}


def test_a_file_that_is_never_closed(fs: Any, out: Folder) -> None:
    fs.open(out / "text", "w").write("all")
    fs.open(out / "bytes", "wb").write(LARGE)
    cycle: list[Any] = [fs.open(out / "cycle", "w")]
    cycle.append(cycle)
    cycle[0].write("buffered")
    del cycle
    gc.collect()
    assert out.stored() == {"text": b"all", "bytes": LARGE, "cycle": b"buffered"}


UNCLOSED = """
import gzip, sys
from millrace.fs import MillraceFileSystem
fs = MillraceFileSystem()
ours = fs.open(sys.argv[1] + "/ours.gz", "w", compression="gzip")
theirs = gzip.open(fs.open(sys.argv[1] + "/theirs.gz", "xb"), "wt")
ours.write("ours")
theirs.write("theirs")
exec(sys.argv[2])
"""


@pytest.mark.parametrize(
    ("end", "status", "stored"),
    [
        ("pass", 0, {"ours.gz": b"ours", "theirs.gz": b"theirs"}),
        ("raise KeyError", 1, {}),
        (
            "fs.pipe(sys.argv[1] + '/theirs.gz', gzip.compress(b'won'))",
            1,
            {"ours.gz": b"ours", "theirs.gz": b"won"},
        ),
    ],
)
def test_files_that_are_open_at_the_exit(
    out: Folder, end: str, status: int, stored: dict[str, bytes]
) -> None:
    command = [sys.executable, "-c", UNCLOSED, out.path, end]
    assert subprocess.run(command, check=False).returncode == status
    assert {name: gzip.decompress(data) for name, data in out.stored().items()} == stored


def test_put_refuses_a_file_that_changes(fs: Any, out: Folder, tmp_path: Path) -> None:
    class Cutting(fsspec.Callback):
        def relative_update(self, inc: int = 1) -> None:
            os.truncate(tmp_path / "f", 1)

    (tmp_path / "f").write_bytes(LARGE)
    with pytest.raises(OSError, match="has changed"):
        fs.put_file(str(tmp_path / "f"), out / "f", callback=Cutting())
    assert out.stored() == {}


def test_transactions(fs: Any, out: Folder) -> None:
    with fs.transaction:
        fs.pipe({out / "a": b"1", out / "b": LARGE})
        with pytest.raises(KeyError), fs.open(out / "given up", "wb"):
            raise KeyError
        assert out.stored() == {}
    with pytest.raises(KeyError), fs.transaction:
        fs.pipe({out / "a": b"2", out / "c": LARGE})
        raise KeyError
    with pytest.raises(millrace.StaleFileError), fs.transaction:
        with fs.open(out / "a", "ab") as file:
            file.write(b"2")
        fs.pipe(out / "c", b"after the one that fails")
        fs.client.write(out / "a", b"other")
    with pytest.raises(ValueError, match="still open"), fs.transaction:
        fs.open(out / "a", "w").write("held by the text layer")
    fs.pipe(out / "d", b"outside")
    assert out.stored() == {"a": b"other", "b": LARGE, "d": b"outside"}


def test_moving_and_removing(fs: Any, out: Folder) -> None:
    fs.pipe({out / "d/[a]": b"1", out / "d/a": b"2", out / "d/sub/b": b"3"})
    fs.mkdir(out / "d/empty")
    with pytest.raises(ValueError, match="itself"):
        fs.mv(out / "d", out / "d/sub")
    fs.mv(out / "d", out / "new/e", recursive=True)
    assert fs.isdir(out / "new/e/empty") and not fs.exists(out / "d")
    fs.rm(out / "new/e/[a]")
    fs.mv(out / "new/e/sub/*", out.path)
    fs.cp(out / "b", "/out/passing")
    fs.mv("/out/passing", out / "c")
    assert out.stored() == {"new/e/a": b"2", "b": b"3", "c": b"3"} and not fs.exists("/out/passing")
    for remove, path, number in [
        (fs.rm, out / "new", errno.EISDIR),
        (fs.rmdir, out / "new", errno.ENOTEMPTY),
        (fs.rm, out / "none", errno.ENOENT),
        (lambda p: fs.rm(p, recursive=True), out / "..", errno.EBUSY),
    ]:
        with pytest.raises(OSError) as raised:
            remove(path)
        assert raised.value.errno == number
    fs.rm(out.path, recursive=True, maxdepth=2)
    assert out.stored() == {"new/e/a": b"2"}
    fs.rm(out.path, recursive=True)
    assert out.stored() == {} and not fs.exists(out.path)


in_s3 = pytest.mark.parametrize("out", ["/out-s3"], indirect=True)


def s3_requests(cluster: Cluster) -> Counter[str]:
    """Count the requests that the writable S3 server has answered, by operation."""
    assert cluster.out_s3.access_log
    return Counter(re.findall(r" s3_(\w+) ", cluster.out_s3.access_log.read_text()))


@in_s3
def test_rm_sends_one_batch_for_each_directory(fs: Any, out: Folder, cluster: Cluster) -> None:
    fs.pipe({out / f"{d}/{i}": b"1" for d in ("t", "t/sub") for i in range(40)})
    fs.pipe({out / "t/never confirmed ": b"1", out / "t2": b"kept"})
    fs.client.remove(fs.client.write(out / "first", b""))  # the first removal probes the server
    assert fs.cat(out / "t/0") == b"1"
    before = s3_requests(cluster)
    fs.rm(out / "t", recursive=True)
    sent = s3_requests(cluster) - before
    assert sent["DeleteObjects"] == 2 and sent.total() < 40, sent
    assert out.stored() == {"t2": b"kept"} and not fs.exists(out / "t/0")


@in_s3
@pytest.mark.parametrize(
    ("count", "name", "batches"), [(1002, "f", 2), (1000, '"' * 600, 2)], ids=["many", "long"]
)
def test_rm_keeps_to_the_limits_of_a_request(
    fs: Any, out: Folder, monkeypatch: pytest.MonkeyPatch, count: int, name: str, batches: int
) -> None:
    file = fs.client.write(out / "f", b"1")
    listed = [file._replace(path=out / f"{name}{i}") for i in range(count)]
    change, sizes = Connection.change, []

    def confirming(c: Connection, request: bytes, about: str) -> dict[str, Any]:
        entries = json.loads(request[8:]).get("entries")
        if not entries:
            return change(c, request, about)
        assert len(entries) <= limits["removals"] and len(request) <= limits["request"]
        sizes.append(len(entries))
        return {"removed": [True] * len(entries)}

    limits = fs.client.pool.call(frame("hello"))[0]["limits"]
    monkeypatch.setattr(millrace.Client, "ls", lambda *_: listed)
    monkeypatch.setattr(Connection, "change", confirming)
    fs.rm(out.path, recursive=True, maxdepth=1)
    assert (sum(sizes), len(sizes)) == (count, batches)


def test_rm_with_a_gateway_that_knows_no_batches(
    fs: Any, out: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    fs.pipe({out / name: b"1" for name in ("a", "b", "sub/c", "sub/d")})
    asked = []

    def unknown(op: str, **fields: Any) -> bytes:
        asked.append(op)
        return frame("unknown", **fields)

    monkeypatch.setattr(_trees, "request", unknown)
    fs.rm(out.path, recursive=True)
    assert out.stored() == {} and asked == ["remove_files"]


def test_rm_repeats_no_batch_whose_gateway_ended(
    fs: Any, out: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    fs.pipe({out / "a": b"1", out / "b": b"2"})
    change = Connection.change

    def cut(c: Connection, request: bytes, about: str) -> dict[str, Any]:
        if b"remove_files" in request:
            raise ConnectionResetError
        return change(c, request, about)

    monkeypatch.setattr(Connection, "change", cut)
    with pytest.raises(ConnectionResetError):
        fs.rm(out.path, recursive=True)
    assert out.stored() == {"a": b"1", "b": b"2"}


def test_rm_names_the_file_that_s3_refuses(fs: Any, cluster: Cluster) -> None:
    s3 = cluster.out_s3.client()
    s3.create_bucket(Bucket="held", ObjectLockEnabledForBucket=True)
    for key in ("t/a", "t/b"):
        s3.put_object(Bucket="held", Key=key, Body=b"1")
    s3.put_object_legal_hold(Bucket="held", Key="t/b", LegalHold={"Status": "ON"})
    options = ["--ufs-opt", "write=through", "--ufs-opt", f"endpoint={cluster.out_s3.endpoint}"]
    cluster.command("ufs", "add", "/held", "s3://held", *options)
    try:
        with pytest.raises(PermissionError) as raised:
            fs.rm("/held/t", recursive=True)
    finally:
        cluster.command("ufs", "rm", "/held")
    assert raised.value.filename == "/held/t/b"
    assert [o["Key"] for o in s3.list_objects_v2(Bucket="held")["Contents"]] == ["t/", "t/b"]


@in_s3
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_rm_by_a_user_who_may_only_read(fs: Any, out: Folder, own_gateway: Gateway) -> None:
    fs.pipe({out / "a": b"1", out / "b": b"2"})
    own_gateway.folder.chmod(0o755)
    python(
        """if True:
        import os, pytest, sys
        from millrace._connection import request
        from millrace.fs import MillraceFileSystem
        os.environ["MILLRACE_GATEWAY"], path = sys.argv[1:]
        os.setuid(65534)
        fs = MillraceFileSystem()
        entries = [{"path": e.path, "version": e.version} for e in fs.client.ls(path)]
        with pytest.raises(PermissionError, match="write_uids"):
            fs.client.pool.change(request("remove_files", entries=entries), path)
        with pytest.raises(PermissionError, match="write_uids"):
            fs.rm(path, recursive=True)
        """,
        own_gateway.socket,
        out.path,
    )
    assert out.stored() == {"a": b"1", "b": b"2"}


def test_moving_to_another_path_of_the_same_object(fs: Any, cluster: Cluster) -> None:
    fs.pipe("/out-s3/twice/f", b"1")
    options = ["--ufs-opt", "write=through", "--ufs-opt", f"endpoint={cluster.out_s3.endpoint}"]
    cluster.command("ufs", "add", "/twice", "s3://out/twice", *options)
    try:
        with pytest.raises(ValueError, match="itself"):
            fs.mv("/out-s3/twice/f", "/twice/f")
    finally:
        cluster.command("ufs", "rm", "/twice")


def test_removing_follows_no_link(fs: Any, cluster: Cluster) -> None:
    fs.pipe("/out/linked/kept/f", b"1")
    (cluster.out / "linked/gone").mkdir()
    (cluster.out / "linked/gone/link").symlink_to("../kept")
    cluster.command("sync", "/out/linked")
    with pytest.raises(OSError, match="symbolic link"):
        fs.mv("/out/linked/gone", "/out-s3/linked")
    assert (cluster.out / "linked/gone/link").is_symlink()
    fs.rm("/out/linked/gone", recursive=True)
    assert [p.name for p in (cluster.out / "linked").rglob("*")] == ["kept", "f"]


def test_removing_a_pattern_follows_no_link(fs: Any, cluster: Cluster) -> None:
    fs.pipe("/out/pattern/kept/f", b"1")
    (cluster.out / "pattern/gone").mkdir()
    (cluster.out / "pattern/gone/link").symlink_to("../kept")
    cluster.command("sync", "/out/pattern")
    fs.rm("/out/pattern/gone/**", recursive=True)
    assert not fs.exists("/out/pattern/gone/link")
    assert (cluster.out / "pattern/kept/f").read_bytes() == b"1"


def test_moving_merges_no_directories(fs: Any) -> None:
    fs.pipe({"/out-s3/merge/run/f": b"new", "/out-s3/merge/archive/run/f": b"old"})
    with pytest.raises(OSError, match="not empty"):
        fs.mv("/out-s3/merge/run", "/out-s3/merge/archive")
    assert fs.cat("/out-s3/merge/archive/run/f") == b"old"


def test_a_pattern_keeps_its_directories(fs: Any, out: Folder) -> None:
    fs.pipe({out / "t/p=0/a.csv": b"0", out / "t/p=1/a.csv": b"1", out / "t/p=1/b.txt": b"2"})
    fs.mv(out / "t/**/*.csv", out / "new")
    fs.mv(out / "t/**", out / "rest")
    assert out.stored() == {"new/p=0/a.csv": b"0", "new/p=1/a.csv": b"1", "rest/p=1/b.txt": b"2"}


def test_an_interrupted_move_is_resumed(fs: Any, cluster: Cluster) -> None:
    staging, top, names = "/out/staging", "/out-s3/resumed", ["a", "sub/b", "sub/c"]
    fs.pipe({f"{staging}/{name}": b"1" for name in names[:2]})
    (cluster.out / "staging/sub/c").symlink_to("/nowhere")  # which a bucket cannot hold
    cluster.command("sync", staging)
    with pytest.raises(OSError, match="sub/c"):
        fs.mv(staging, f"{top}/final")
    with pytest.raises(OSError, match="not finished"):
        fs.mv(staging, f"{top}/elsewhere")
    fs.rm(f"{staging}/sub/c")
    fs.pipe(f"{staging}/sub/c", b"1")
    fs.mv(staging, f"{top}/final")
    assert fs.find(top) == [f"{top}/final/{name}" for name in names] and not fs.exists(staging)


def test_moving_keeps_links_modes_and_times(fs: Any, cluster: Cluster, tmp_path: Path) -> None:
    (env := cluster.out / "env").mkdir(mode=0o700)
    (env / "key").touch(mode=0o600)
    os.utime(env / "key", (1e9, 1e9))
    (env / "python").symlink_to("/usr/bin/python3")
    cluster.command("sync", "/out")
    cluster.command("ufs", "add", "/other", f"file://{tmp_path}", "--ufs-opt", "write=through")
    try:
        fs.mv("/out/env", "/other")
    finally:
        cluster.command("ufs", "rm", "/other")
    moved, key = tmp_path / "env", (tmp_path / "env/key").stat()
    assert (moved.stat().st_mode, key.st_mode, key.st_mtime) == (0o40700, 0o100600, 1e9)
    assert os.readlink(moved / "python") == "/usr/bin/python3" and not env.exists()


def test_a_compressed_file_is_closed_twice(fs: Any, out: Folder) -> None:
    with fs.open(out / "f", "wb", compression="gzip") as file, io.TextIOWrapper(file) as text:
        text.write("x")
    assert gzip.decompress(out.stored()["f"]) == b"x"


def test_threads_and_forks(client: millrace.Client, out: Folder) -> None:
    with client.create(out / "lines") as file, ThreadPoolExecutor(4) as threads:
        lines = [b"%03d" % i * 10_000 + b"\n" for i in range(100)]
        list(threads.map(file.write, lines))
    python(
        """if True:
        import millrace, os, sys
        client = millrace.connect()
        file = client.create(sys.argv[1] + "/parent")
        file.write(b"before")
        if os.fork() == 0:
            client.write(sys.argv[1] + "/child", b"own")
            try:
                file.close()
            except OSError:
                sys.exit(0)
            sys.exit(1)
        assert os.wait()[1] == 0 and not client.exists(file.path)
        file.write(b" and after")
        file.close()
        """,
        out.path,
    )
    stored = out.stored()
    assert sorted(stored.pop("lines").splitlines(keepends=True)) == lines
    assert stored == {"parent": b"before and after", "child": b"own"}


def test_a_broken_connection_commits_nothing(client: millrace.Client, out: Folder) -> None:
    with closing(client.pool.dial()) as c:
        c.change(frame("create", path=out / "f", exclusive=True), "f")
        c.change(frame("write"), "f", memoryview(LARGE))
        c.send(struct.pack("<II", 14, 100) + b'{"op":"write"}half')
        c._socket.shutdown(socket.SHUT_WR)
        with pytest.raises(ConnectionError):
            c.receive()
    assert out.stored() == {}
    client.write(out / "f", b"the name is free again", "xb")


def test_no_commit_after_a_failed_write(client: millrace.Client, out: Folder) -> None:
    with closing(client.pool.dial()) as c:
        c.change(frame("create", path=out / "f"), "f")
        with pytest.raises(ValueError, match="offset"):
            c.change(frame("write", offset=-1), "f", memoryview(LARGE))
        with pytest.raises(ValueError, match="no file"):
            c.change(frame("commit"), "f")
    assert out.stored() == {}


def test_a_gateway_that_is_killed(own_gateway: Gateway, out: Folder) -> None:
    client = millrace.connect(own_gateway.socket)
    file = client.create(out / "f")
    file.write(LARGE)
    client.write(out / "f", b"old")
    own_gateway.kill()
    own_gateway.start()
    with pytest.raises(ConnectionError):
        file.write(LARGE)
    with pytest.raises(OSError, match="cannot be written"):
        file.close()
    client.write(out / "g", b"new")
    assert out.stored() == {"f": b"old", "g": b"new"}


def test_pandas(out: Folder) -> None:
    class Unprintable:
        def __str__(self) -> str:
            raise KeyError

    table, url = pd.DataFrame({"x": range(1000), "p": [0, 1] * 500}), f"millrace://{out.path}"
    table.to_parquet(f"{url}/t.parquet")
    table.to_parquet(f"{url}/set", partition_cols=["p"])
    table.to_csv(f"{url}/t.csv", index=False)
    with pytest.raises(KeyError):
        pd.DataFrame({"x": [1, Unprintable()]}).to_csv(f"{url}/t.csv")
    stored = out.stored()
    assert pd.read_parquet(io.BytesIO(stored["t.parquet"])).equals(table)
    assert pd.read_csv(io.BytesIO(stored["t.csv"])).equals(table)
    assert sorted(pd.read_parquet(f"{url}/set")["x"]) == list(range(1000))


def test_zarr_and_numpy(fs: Any, out: Folder) -> None:
    import zarr

    url = f"millrace://{out / 'a.zarr'}"
    for side in (30, 20):  # the second replaces the first
        numbers = np.arange(side * side).reshape(side, side)
        array = zarr.open(url, mode="w", shape=numbers.shape, chunks=(10, 10), dtype="i8")
        array[:] = numbers
        array[5:15, 3] = numbers[5:15, 3] = -1
        assert (zarr.open(url, mode="r")[:] == numbers).all()
    assert len(out.stored()) == 4 + 1
    with fs.open(out / "a.npz", "wb") as file:
        np.savez(file, numbers=numbers)
    assert (np.load(io.BytesIO(out.stored()["a.npz"]))["numbers"] == numbers).all()
