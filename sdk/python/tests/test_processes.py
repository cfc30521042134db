"""Forks, threads, pickles, and gateways and files that come and go."""

import errno
import io
import multiprocessing
import os
import pickle
import random
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

import millrace
from conftest import Cluster, Gateway
from programs import S3, pace, up, wait

N = 60


@pytest.fixture(scope="module")
def files(cluster: Cluster) -> dict[str, bytes]:
    files = {
        (path := f"/procs/{i}"): cluster.write(path, random.randbytes(3000 * i)) for i in range(N)
    }
    cluster.settle()
    millrace.connect(cluster.socket).load("/procs")
    return files


def read_all(client: millrace.Client, seed: int) -> dict[str, bytes]:
    """Read each file in one of the ways, as a worker of a DataLoader does."""
    paths = [f"/procs/{i}" for i in range(N)]
    random.Random(seed).shuffle(paths)
    found = dict(zip(paths[:20], client.read_many(paths[:20]), strict=True))
    found |= {p: client.read(p) for p in paths[20:40]}
    for p in paths[40:]:
        with client.open(p) as f:
            found[p] = f.read(1000) + f.read()
    return found


@pytest.mark.parametrize("kind", ["fork", "spawn"])
def test_processes(client: millrace.Client, files: dict[str, bytes], kind: str) -> None:
    assert read_all(client, 0) == files  # the parent has connections
    context = multiprocessing.get_context(kind)
    with ProcessPoolExecutor(3, context) as pool:
        work = [pool.submit(read_all, client, i) for i in range(6)]
        assert read_all(client, 9) == files  # while they read
        assert all(w.result() == files for w in work)


def test_threads(client: millrace.Client, files: dict[str, bytes]) -> None:
    with ThreadPoolExecutor(8) as pool, client.open("/procs/59") as f:
        work = [pool.submit(read_all, client, i) for i in range(16)]
        parts = [pool.submit(f.pread, i * 1000, 1000) for i in range(177)]
        assert b"".join(p.result() for p in parts) == files["/procs/59"]
        assert all(w.result() == files for w in work)


def test_a_forked_child_reads_on(client: millrace.Client, files: dict[str, bytes]) -> None:
    data = files["/procs/50"]
    with client.open("/procs/50") as f:
        assert f.read(10) == data[:10]
        child = os.fork()
        if child == 0:
            same = f.read() == data[10:] and f.pread(0, 10) == data[:10]
            os._exit(0 if same and f._version._descriptor >= 0 else 1)  # it has one of its own
        assert f.read() == data[10:]
        assert os.waitpid(child, 0)[1] == 0
        assert f.pread(5, 100) == data[5:105]


def test_a_pickled_file_is_the_same_version(client: millrace.Client, cluster: Cluster) -> None:
    data = cluster.write("/pickled", random.randbytes(300_000))
    cluster.settle()
    client.load("/pickled")
    with client.open("/pickled") as f:
        f.seek(1234)
        text = pickle.dumps(f)
    with pickle.loads(text) as copy:
        assert copy.tell() == 1234 and copy.read() == data[1234:]
    assert pickle.loads(pickle.dumps(client)) is client

    cluster.command("free", "/pickled")
    cluster.write("/pickled", random.randbytes(300_000))

    def is_gone() -> bool:
        try:
            with pickle.loads(text) as copy:
                assert copy.read() == data[1234:]  # who has it open still has it
        except millrace.StaleFileError as e:
            assert (e.errno, e.filename) == (errno.ESTALE, "/pickled")
            return True
        return False

    wait(is_gone, "the end of the old version")


def test_file_semantics(client: millrace.Client, files: dict[str, bytes], tmp_path: Path) -> None:
    import numpy as np  # here, since spawned processes import this file

    data = files["/procs/40"]
    (tmp_path / "f").write_bytes(data)
    with client.open("/procs/40") as f, (tmp_path / "f").open("rb") as same:
        for file in (f, same):
            assert file.seek(-100, os.SEEK_END) == len(data) - 100
            assert file.read(1000) == data[-100:] and file.read(1) == b""
            assert file.seek(len(data) + 5) == len(data) + 5 and file.read() == b""
            file.seek(0)
            assert file.readline() == data[: data.index(b"\n") + 1]
            assert file.peek(1)[:1] == data[file.tell() :][:1]
            room = bytearray(70_000)
            file.seek(7)
            assert file.readinto(room) == 70_000 and room == data[7:70_007]
            assert list(file) == list(io.BytesIO(data[70_007:]))
            assert file.readable() and file.seekable() and not file.writable()
            file.seek(800)
            assert np.fromfile(file, np.uint8).tobytes() == data[800:]
        assert f.size == len(data) and f.name == "/procs/40"
        array = np.empty(1000, np.float64)
        assert f.pread_into(50, array) == 8000 and array.tobytes() == data[50:8050]
        assert f.pread(len(data) - 5, 10) == data[-5:] and f.pread(len(data) + 5, 1) == b""
        with f.mmap() as m:
            assert m[:] == data
    with pytest.raises(ValueError):
        f.read()
    with pytest.raises(ValueError):
        f.pread(0, 1)


def is_given_up(file: millrace.File) -> bool:
    return os.readlink(f"/proc/self/fd/{file._version._descriptor}") == os.devnull


def test_a_recalled_file_is_read_on(client: millrace.Client, cluster: Cluster) -> None:
    data = cluster.write("/recalled", random.randbytes(5 << 20))
    cluster.settle()
    client.load("/recalled")
    with client.open("/recalled") as f:
        assert f.read(100) == data[:100] and not is_given_up(f)
        cluster.command("free", "/recalled")
        wait(lambda: is_given_up(f), "the recall")
        assert f.read() == data[100:] and f.pread(0, 1000) == data[:1000]

        def reads_locally_again() -> bool:
            assert f.pread(7, 100_000) == data[7:100_007]
            return not is_given_up(f)

        wait(reads_locally_again, "a descriptor of what was cached again")


def test_a_replaced_file_is_never_mixed(client: millrace.Client, cluster: Cluster) -> None:
    """Every file is one letter. The readers may meet any version, or be told that it is gone."""
    size = 700_000
    cluster.write("/replaced", b"a" * size)
    cluster.settle()

    def replace() -> None:
        for letter in random.choices(b"abcdefgh", k=100):
            cluster.write("/replaced", bytes([letter]) * (size + letter))
            time.sleep(0.05)

    def versions() -> Iterator[bytes]:
        yield client.read("/replaced")
        yield from client.read_many(["/replaced"] * 3)
        yield b"".join(client.read_ranges("/replaced", [(0, 300_000), (300_000, 800_000)]))
        with client.open("/replaced") as f:
            yield f.read(300_000) + f.read()

    writer = threading.Thread(target=replace)
    writer.start()
    whole = 0
    while writer.is_alive():
        try:
            for data in versions():
                assert len(data) == size + data[0] or data == b"a" * size
                assert data.count(data[0]) == len(data)
                whole += 1
        except millrace.StaleFileError:
            pass
        pace()
    writer.join()
    assert whole


def test_a_gateway_that_is_killed(own_gateway: Gateway, files: dict[str, bytes]) -> None:
    client = millrace.connect(own_gateway.socket)
    with client.open("/procs/59") as f, ThreadPoolExecutor(4) as pool:
        stop = threading.Event()

        def reads() -> int:
            n = 0
            while not stop.is_set():
                assert read_all(client, n) == files
                n += 1
            return n

        work = [pool.submit(reads) for _ in range(4)]
        try:
            for _ in range(2):
                time.sleep(0.3)
                own_gateway.kill()
                time.sleep(0.3)
                own_gateway.start()
        finally:
            stop.set()
        assert all(w.result() for w in work)
        wait(lambda: is_given_up(f), "the end of trust in what an earlier gateway gave")
        assert f.read() == files["/procs/59"]


def test_patience_has_an_end(own_gateway: Gateway) -> None:
    client = millrace.connect(own_gateway.socket, patience=0.5)
    impatient = millrace.connect(own_gateway.socket, patience=0)
    own_gateway.kill()
    began = time.monotonic()
    with pytest.raises(ConnectionError):
        client.stat("/")
    assert time.monotonic() - began >= 0.5
    own_gateway.start()
    assert client.stat("/").is_dir()
    assert impatient.stat("/").is_dir()  # a connection that was closed is replaced at once


def test_closed_connection_sends_no_sigpipe(own_gateway: Gateway) -> None:
    client = millrace.connect(own_gateway.socket, patience=0)
    assert client.stat("/").is_dir()
    own_gateway.kill()
    signals = []
    before = signal.signal(signal.SIGPIPE, lambda number, _: signals.append(number))
    try:
        with pytest.raises(ConnectionError):
            client.stat("/")
    finally:
        signal.signal(signal.SIGPIPE, before)
    assert not signals


def test_few_open_files(client: millrace.Client, files: dict[str, bytes]) -> None:
    """Descriptors that do not fit into the process come as bytes."""
    import resource

    child = os.fork()
    if child == 0:
        status = 1
        try:
            used = max(map(int, os.listdir("/proc/self/fd")))
            resource.setrlimit(resource.RLIMIT_NOFILE, (used + 8, used + 8))
            status = 0 if client.read_many(list(files)) == list(files.values()) else 2
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0


def test_a_worker_is_killed_under_readers(folder: Path, s3: S3) -> None:
    root = folder / "buckets" / s3.bucket / "killed"
    root.mkdir()
    files = {f"/{i}": random.randbytes(200_000) for i in range(50)}
    for name, data in files.items():
        (root / name[1:]).write_bytes(data)
    options = ["--num-workers", "2", "--ufs-opt", f"endpoint={s3.endpoint}"]
    options += ["--cache", f"{folder / 'two-cache'}:1GiB"]
    with up(f"s3://{s3.bucket}/killed", folder / "two", s3.env, *options) as cluster:
        client = millrace.connect(cluster.socket)
        client.load("/")
        stop = threading.Event()
        with ThreadPoolExecutor(2) as pool, ExitStack() as last:
            last.callback(stop.set)
            readers = [pool.submit(read_until, client, files, stop) for _ in range(2)]
            for worker in ("worker-0", "worker-1"):
                lock = folder / "two" / worker / "lock"  # has the process's ID
                killed = lock.read_text()
                os.kill(int(killed), signal.SIGKILL)
                while lock.read_text() in ("", killed):  # until it is started again
                    client.read_many(list(files))
                    pace()
            for _ in range(20):  # while both come back
                assert client.read_many(list(files)) == list(files.values())
        assert all(r.result() > 0 for r in readers)


def read_until(client: millrace.Client, files: dict[str, bytes], stop: threading.Event) -> int:
    """Read all files again and again, in both ways, and count how often."""
    times = 0
    while not stop.is_set():
        assert client.read_many(list(files)) == list(files.values())
        name = random.choice(list(files))
        assert client.read(name) == files[name]
        times += 1
        pace()
    return times
