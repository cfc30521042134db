"""Names, bytes and errors."""

import errno
import io
import os
import random
from pathlib import Path

import pytest

import millrace
from conftest import Cluster
from programs import wait

NAMES = [
    "plain",
    "with space",
    "a+b",
    "100%25",
    "grüße",
    "emoji 🎉",
    'quote " and \\ backslash',
    "line\nbreak",
    os.fsdecode(b"latin-\xe4"),
]


@pytest.fixture(scope="module")
def files(cluster: Cluster) -> dict[str, bytes]:
    """Write files of many sizes, and return what they have by path."""
    r = random.Random(1)
    sizes = [0, 1, 700, 16 << 10, (16 << 10) + 1, 100 << 10, 256 << 10, (1 << 20) + 7]
    files = {
        (path := f"/files/{i:03d}"): cluster.write(path, r.randbytes(sizes[i % len(sizes)]))
        for i in range(200)
    }
    cluster.settle()
    return files


def test_read_many_returns_the_bytes_in_the_order_asked(
    client: millrace.Client, files: dict[str, bytes]
) -> None:
    paths = list(files) * 2
    for _ in range(3):  # fetched, from bytes of the gateway, and from descriptors
        random.shuffle(paths)
        assert client.read_many(paths) == [files[p] for p in paths]


def has_descriptor(client: millrace.Client, path: str) -> bool:
    with client.open(path) as f:
        try:
            return f.fileno() >= 0
        except io.UnsupportedOperation:
            return False


def test_files_larger_than_an_answer(client: millrace.Client, cluster: Cluster) -> None:
    data = cluster.write("/large", random.randbytes(40 << 20))
    cluster.settle()
    assert client.read_many(["/large", "/large"]) == [data, data]
    with client.open("/large") as f:
        assert f.read() == data
    client.load("/large")
    wait(lambda: has_descriptor(client, "/large"), "a descriptor, which was refused a moment ago")
    assert client.read("/large") == data
    with client.open("/large") as f:
        assert f.read() == data
        with f.mmap() as m:
            assert m[:] == data


def test_names(client: millrace.Client, cluster: Cluster) -> None:
    files = {f"/names/{n}": cluster.write(f"/names/{n}", os.fsencode(n) * 10) for n in NAMES}
    for path, data in files.items():
        assert client.read(path) == client.read(os.fsencode(path)) == data
        assert client.read_many([path, Path(path)]) == [data, data]
        assert client.stat(path).path == path
        assert client.open(path).read() == data
    assert {e.path for e in client.ls("/names")} == set(files)
    assert {e.path for e in client.find("/")} > set(files)


def test_ranges(client: millrace.Client, files: dict[str, bytes]) -> None:
    path = "/files/007"
    data = files[path]
    ranges = [
        (0, 10),
        (len(data) - 5, 100),
        (len(data), 5),
        (len(data) + 9, 5),
        (100, 300000),
        (5, 0),
    ]
    assert client.read_ranges(path, ranges) == [data[o : o + n] for o, n in ranges]
    parts = [(p, 3, 20_000) for p in files]
    assert client.read_parts(parts) == [files[p][3:20_003] for p in files]
    with pytest.raises(ValueError):
        client.read_ranges(path, [(-1, 5)])


def test_listings(client: millrace.Client, cluster: Cluster) -> None:
    for i in range(3):
        cluster.write(f"/tree/d{i}/f", b"x" * i)
    cluster.write("/tree/z", b"")
    assert [(e.name, e.type) for e in client.ls("/tree")] == [
        ("d0", "dir"),
        ("d1", "dir"),
        ("d2", "dir"),
        ("z", "file"),
    ]
    found = list(client.find("/tree"))
    assert [(e.path, e.size) for e in found] == [
        ("/tree/d0/f", 0),
        ("/tree/d1/f", 1),
        ("/tree/d2/f", 2),
        ("/tree/z", 0),
    ]
    assert client.read_many(found) == [b"", b"x", b"xx", b""]
    assert client.exists("/tree/d1") and client.exists("/tree/z")
    assert not client.exists("/tree/y") and not client.exists("/tree/z/below")
    mounts = {
        "/": f"file://{cluster.root}",
        "/s3": "s3://bucket",
        "/fresh": f"file://{cluster.fresh}",
    }
    assert client.mounts() == {**mounts, "/out": f"file://{cluster.out}", "/out-s3": "s3://out"}


def test_errors_are_those_of_python(client: millrace.Client, files: dict[str, bytes]) -> None:
    for read in (client.read, client.open, client.stat, client.ls):
        with pytest.raises(FileNotFoundError) as e:
            read("/files/none")
        assert (e.value.errno, e.value.filename) == (errno.ENOENT, "/files/none")
    with pytest.raises(FileNotFoundError):
        list(client.find("/files/none"))
    for read in (client.read, client.open):
        with pytest.raises(IsADirectoryError):
            read("/files")
    with pytest.raises(ValueError):
        client.read("relative")
    with pytest.raises(FileNotFoundError):
        client.read_many(["/files/000", "/files/none"])
    one, none, folder = client.read_many(["/files/001", "/none", "/files"], errors="return")
    assert one == files["/files/001"]
    assert isinstance(none, FileNotFoundError) and isinstance(folder, IsADirectoryError)


def test_load_tells_its_progress(client: millrace.Client, cluster: Cluster) -> None:
    for i in range(20):
        cluster.write(f"/load/{i}", bytes(1000))
    states = []
    job = client.load("/load", progress=lambda job: states.append(job["state"]))
    assert job["files"]["loaded"] + job["files"]["already_cached"] == 20
    assert states[-1] == "succeeded"
    assert all(e.cached == 1000 for e in client.ls("/load", cached=True))
    with pytest.raises(OSError, match="millrace jobs show"):
        client.load(["/load/none"])


def test_prefetch_caches_behind_it(client: millrace.Client, cluster: Cluster) -> None:
    paths = [f"/prefetch/{i}" for i in range(5)]
    for p in paths:
        cluster.write(p, random.randbytes(5000))
    cluster.settle()
    client.prefetch([*paths, "/prefetch/none"])
    wait(lambda: all(e.cached == 5000 for e in client.ls("/prefetch", cached=True)), "the cache")


def test_without_a_gateway(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("MILLRACE_GATEWAY", str(tmp_path / "none"))
    with pytest.raises(ConnectionError, match="millrace up"):
        millrace.connect()
