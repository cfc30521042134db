"""Private caches under programs that want different things of them."""

import contextlib
import errno
import itertools
import os
import pickle
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fsspec
import pytest

import millrace
from conftest import python
from millrace import _address
from millrace._caches import process
from millrace._caches.client import opened
from millrace._caches.directory import Directory, running_caches
from programs import pace, wait


@pytest.fixture(autouse=True)
def user(gateway, cluster, tmp_path, monkeypatch):
    """Be a user with keys and no caches, on a host whose gateway would be at host.sock."""
    for name, value in cluster.s3.env.items():
        if name.startswith("AWS_"):
            monkeypatch.setenv(name, value)
    monkeypatch.setenv("AWS_ENDPOINT_URL", cluster.out_s3.endpoint)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "caches"))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.delenv("MILLRACE_GATEWAY")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(_address, "_places", lambda: ["host.sock"])
    monkeypatch.setattr(millrace._client, "_shared", {})
    monkeypatch.setattr(opened, "_clients", {})
    yield
    for directory in running_caches(os.environ):
        process.stop(directory)
        opened.forget(directory)


_numbers = itertools.count()


@pytest.fixture
def uri(cluster) -> str:
    """Return a bucket that two servers have, each with its own file f."""
    bucket = f"private-{next(_numbers)}"
    for s3, body in ((cluster.out_s3, b"one"), (cluster.s3, b"two")):
        client = s3.client()
        client.create_bucket(Bucket=bucket)
        client.put_object(Bucket=bucket, Key="f", Body=body)
        client.put_object(Bucket=bucket, Key="sub/f", Body=b"sub")
    return f"s3://{bucket}"


def pid(fs) -> int | None:
    return Directory(fs.data_dir).pid()


def of_process(fs, what: str) -> list[str]:
    return Path(f"/proc/{pid(fs)}/{what}").read_text().split("\0")


def elsewhere(code: str, *arguments: str) -> str:
    """Run another program of the user."""
    start = "import fsspec, millrace, pickle, sys; millrace._address._places = lambda: []\n"
    return python(start + code, *arguments).strip()


def assert_read_only(fs) -> None:
    for change in (fs.rm, fs.client.mkdir, lambda p: fs.pipe(p, b""), lambda p: fs.mv(p, "/g")):
        with pytest.raises(OSError, match="write=through") as raised:
            change("/f")
        assert raised.value.errno == errno.EROFS


def test_data_sets_share_a_directory(uri, cluster, tmp_path) -> None:
    asked = [(uri, {}), (f"{uri}/sub", {}), (uri, {"endpoint": cluster.s3.endpoint})]
    with ThreadPoolExecutor(3) as threads:
        caches = list(threads.map(lambda a: millrace.local(a[0], directory="d", **a[1]), asked))
    assert [fs.cat("/f") for fs in caches] == [b"one", b"sub", b"two"]
    assert tmp_path / "d" in [fs.data_dir for fs in caches]
    for fs, (source, options) in zip(caches, asked, strict=True):
        fs.stop()
        assert millrace.PrivateCache(source, "d", options=options).data_dir == fs.data_dir


def test_the_environment_chooses_the_server(uri, cluster, tmp_path, monkeypatch) -> None:
    one = millrace.local(uri)
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    (tmp_path / "aws").write_text(f"[default]\nendpoint_url = {cluster.s3.endpoint}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    two = millrace.local(uri)
    assert (one.cat("/f"), two.cat("/f")) == (b"one", b"two") and one != two
    one.stop()
    read = "print(pickle.loads(bytes.fromhex(sys.argv[1])).cat('/f').decode())"
    assert elsewhere(read, pickle.dumps(one).hex()) == "one"
    two.stop()
    (tmp_path / "aws").write_text(f"[default]\nendpoint_url = {cluster.out_s3.endpoint}\n")
    with pytest.raises(OSError, match="configuration leads to"):
        two.cat_file("/f")


def test_a_connection_is_checked(uri) -> None:
    strict = millrace.local(uri, directory="d", freshness="always")
    with pytest.raises(FileExistsError, match="freshness=always"):
        millrace.local(uri, directory="d", freshness="never")
    strict.stop()
    assert millrace.local(uri, directory="d", freshness="never").data_dir == strict.data_dir
    with pytest.raises(FileExistsError, match="freshness=never"):
        strict.cat_file("/f")


def test_readers_and_writers_share(uri, monkeypatch) -> None:
    reader = millrace.local(uri)
    assert reader.cat("/f") == b"one"
    writer = millrace.local(uri, write="through")
    writer.pipe("/f", b"new")
    assert reader.cat("/f") == b"new" and reader.data_dir == writer.data_dir
    running = pid(writer)
    for fs in (reader, millrace.local(uri), pickle.loads(pickle.dumps(reader))):
        assert_read_only(fs)
    assert pid(writer) == running

    monkeypatch.setenv("AWS_DEFAULT_REGION", "of-the-reader")  # which counts as keys do
    assert "AWS_DEFAULT_REGION=of-the-reader" in of_process(millrace.local(uri), "environ")
    writer.pipe("/f", b"newer")
    assert "AWS_DEFAULT_REGION=of-the-reader" not in of_process(writer, "environ")
    assert reader.cat("/f") == b"newer"


def test_settings_take_effect_or_raise(uri, monkeypatch) -> None:
    first = millrace.local(uri, size="1GiB", idle_exit="3m")
    first.client.load("/f")
    fs = millrace.local(uri, size="2GiB", max_requests="500")
    assert {f"{fs.data_dir}/cache:2GiB", "3m", "max_requests=500"} <= set(of_process(fs, "cmdline"))
    assert fs.client.ls("/", cached=True)[0].cached == 3
    running, secret = pid(fs), os.environ["AWS_SECRET_ACCESS_KEY"].encode()
    assert secret not in pickle.dumps(fs) + (fs.data_dir / "private.json").read_bytes()
    with pytest.raises(OSError, match="huge"):
        millrace.local(uri, size="huge")
    with pytest.raises(OSError, match="colour"):
        millrace.local(uri, colour="red")
    assert pid(fs) == running
    with pytest.raises(OSError, match="sideways"):  # which only a running master finds wrong
        millrace.local(uri, write="sideways")
    assert f"{fs.data_dir}/cache:2GiB" in of_process(fs, "cmdline")
    running = pid(fs)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(OSError, match="SignatureDoesNotMatch"):
        millrace.local(uri)
    assert pickle.loads(pickle.dumps(first)).cat("/sub/f") == b"sub" and pid(fs) == running


def test_restarts_fail_no_reader_and_no_writer(uri) -> None:
    fs, done = millrace.local(uri, write="through", freshness="always"), threading.Event()

    def read() -> None:
        with fs.open("/f") as file:
            while not done.is_set():
                assert fs.cat_file("/f") == file.pread(0, 3) == b"one" and len(fs.ls("/sub")) == 1
                pace()

    def write(path: str) -> None:
        while not done.is_set():
            fs.pipe(path, data := os.urandom(5000))
            assert fs.cat_file(path) == data
            fs.rm_file(path)
            pace()

    with ThreadPoolExecutor(4) as threads:
        work = [threads.submit(*w) for w in ((read,), (read,), (write, "/a"), (write, "/b"))]
        try:
            runs = {pid(millrace.local(uri, freshness="always", size=f"{n}GiB")) for n in (1, 2, 3)}
        finally:
            done.set()
    for w in work:
        w.result()
    assert len(runs) == 3


def test_an_open_file_prevents_a_restart(uri, monkeypatch) -> None:
    fs = millrace.local(uri, write="through")
    for client in (fs.client, millrace.Client(Directory(fs.data_dir).socket)):
        with client.create("/log") as file, monkeypatch.context() as patch:
            patch.setattr(process, "_WRITERS_TIMEOUT", 0)
            file.write(b"kept")
            for end in (fs.stop, lambda: millrace.local(uri, size="1GiB")):
                with pytest.raises(OSError, match="open for writing"):
                    end()
        assert fs.cat("/log") == b"kept"


def test_a_dead_cache_is_started_again(uri) -> None:
    fs = millrace.local(uri, write="through")
    for use in (lambda: millrace.local(uri), lambda: fs.ls("/"), lambda: fs.pipe("/g", b"")):
        os.kill(dead := pid(fs), signal.SIGKILL)
        wait(lambda: process._unlocked(Directory(fs.data_dir), "lock") and not pid(fs), "its end")
        use()
        assert pid(fs) not in (None, dead)
    for _ in range(2):
        millrace.PrivateCache(uri).stop()
        assert pid(fs) is None


def test_urls_find_the_cache(uri, cluster) -> None:
    with pytest.raises(ConnectionError, match="no Millrace gateway answers"):
        millrace.connect()
    one = millrace.local(uri, directory="d")
    found = fsspec.filesystem("millrace")
    assert found.cat("millrace:///f") == millrace.connect().read("/f") == b"one"
    assert_read_only(found)
    millrace.local(uri, directory="d", write="through")
    fsspec.filesystem("millrace").pipe("/g", b"by URL")
    assert elsewhere("print(millrace.connect().read('/g').decode())") == "by URL"
    with pytest.raises(AssertionError, match="read-only"):
        elsewhere("millrace.connect().remove('/g')")

    two = millrace.local(f"{uri}/sub")
    with pytest.raises(ConnectionError, match=f"several private caches: {uri} .*{uri}/sub "):
        fsspec.open("millrace:///f")
    with pytest.raises(AssertionError, match="several private caches"):
        elsewhere("millrace.connect()")
    assert pickle.loads(pickle.dumps(found)).cat("/f") == b"one"
    one.stop()
    assert fsspec.filesystem("millrace").cat("/f") == two.cat("/f") == b"sub"
    os.symlink(cluster.socket, "host.sock")
    assert "/out-s3" in millrace.connect().mounts()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_gateway_that_refuses_the_user_is_passed_over(uri, tmp_path, monkeypatch) -> None:
    dial = _address.dial

    def dial_the_host_as_a_stranger(path):
        os.seteuid(0 if path else 65534)
        try:
            return dial(path)
        finally:
            os.seteuid(0)

    fs = millrace.local(uri, directory="d")
    os.link(Directory(fs.data_dir).socket, "host.sock")
    tmp_path.chmod(0o755)
    monkeypatch.setattr(_address, "dial", dial_the_host_as_a_stranger)
    assert millrace.connect().read("/f") == b"one"
    monkeypatch.setattr(millrace._discovery, "_private_client", lambda _: None)
    with pytest.raises(PermissionError, match="read_uids"):
        millrace.connect()


def test_a_cache_without_a_record_is_taken_over(uri) -> None:
    """test/python does this with the release itself."""
    fs = millrace.local(uri, write="through")
    fs.client.load("/f")
    fs.stop()
    (fs.data_dir / "private.json").unlink()
    earlier = fs.data_dir.rename(str(fs.data_dir)[:-12] + "0" * 12)
    fs = millrace.local(uri)
    assert fs.data_dir == earlier and fs.client.ls("/", cached=True)[0].cached == 3


def test_an_interrupted_start_leaves_no_process(tmp_path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        code = (
            "import millrace, signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
            f"millrace.local('s3://b', endpoint='http://127.0.0.1:{silent.getsockname()[1]}')"
        )
        with (
            subprocess.Popen([sys.executable, "-c", code], stderr=subprocess.PIPE) as program,
            silent.accept()[0],
        ):
            assert len(processes_in(tmp_path)) == 2
            program.send_signal(signal.SIGINT)
            assert b"KeyboardInterrupt" in program.communicate()[1]
            assert processes_in(tmp_path) == []


def processes_in(folder: Path) -> list[Path]:
    found = []
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            found += [entry] if bytes(folder) in (entry / "cmdline").read_bytes() else []
    return found


def test_write_back_is_flushed_and_its_conflicts_are_raised(cluster, uri) -> None:
    s3, bucket = cluster.out_s3.client(), uri.removeprefix("s3://")
    fs = millrace.local(uri, write="back", size="1GiB")
    # A first upload begins after 5 s, and the next one of the same file a minute later.
    fs.pipe_file("/new", b"first")
    fs.pipe_file("/f", b"first")
    fs.flush()
    fs.pipe_file("/new", b"new")
    fs.pipe_file("/f", b"ours")
    s3.put_object(Bucket=bucket, Key="f", Body=b"theirs")
    [change] = fs.pending("/new")
    assert (change.path, change.state, change.size) == ("/new", "waiting", 3)
    assert abs(change.since.timestamp() - time.time()) < 60
    with pytest.raises(millrace.FlushError, match="/f was changed by somebody else") as raised:
        fs.flush()
    assert s3.get_object(Bucket=bucket, Key="new")["Body"].read() == b"new"
    [conflict] = raised.value.failed
    assert fs.cat_file(conflict.saved_as) == b"ours"
    assert fs.discard_pending("/f") == 1

    fs.pipe_file("/last", b"last")
    fs.stop()
    assert s3.get_object(Bucket=bucket, Key="last")["Body"].read() == b"last"


def test_pending_changes_outlast_a_kill_and_a_cleaner(uri, tmp_path) -> None:
    among_caches = millrace.PrivateCache(uri).data_dir  # where earlier releases kept them
    fs = millrace.local(uri, write="back", size="1GiB", directory=among_caches)
    fs.pipe_file("/kept", b"kept")
    os.kill(pid(fs), signal.SIGKILL)
    wait(lambda: pid(fs) is None, "the end of the cache")
    with pytest.raises(OSError, match="keep its directory"):
        fs.stop()
    reader = millrace.PrivateCache(uri)._handle()
    fs = millrace.local(uri, write="back", size="1GiB")
    assert fs.data_dir == reader.directory.path == tmp_path / "data/millrace" / among_caches.name
    assert fs.cat_file("/kept") == b"kept"
    shutil.rmtree(tmp_path / "caches")
    assert millrace.local(uri).cat_file("/kept") == b"kept"
    fs.stop()
    assert millrace.PrivateCache("native:").data_dir.parent == tmp_path / "data/millrace"
