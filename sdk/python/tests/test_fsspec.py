"""The file system of fsspec, with fsspec's own tests of reading."""

import errno
import pickle
import random
from types import SimpleNamespace
from typing import Any

import fsspec
import pytest
from fsspec.implementations.local import LocalFileSystem
from fsspec.tests.abstract import AbstractFixtures, AbstractGetTests

from conftest import Cluster
from millrace import Entry, _walk
from millrace.fs import MillraceFileSystem


class Seeded(MillraceFileSystem):
    """Writes to the under-store what the tests of fsspec want to read."""

    cachable = False

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster.socket)
        self.under, self.fresh = LocalFileSystem(auto_mkdir=True), cluster.fresh

    def _there(self, path: str) -> str:
        return str(self.fresh) + path.removeprefix("/fresh")

    def mkdir(self, path: str, **options: Any) -> None:
        self.under.makedirs(self._there(path), exist_ok=True)

    makedirs = mkdir

    def touch(self, path: str, **options: Any) -> None:
        self.under.touch(self._there(path))

    def pipe(self, path: str, value: bytes, **options: Any) -> None:
        self.under.pipe_file(self._there(path), value)

    def rm(self, path: str, recursive: bool = False, **options: Any) -> None:
        self.under.rm(self._there(path), recursive=recursive)


class TestGet(AbstractFixtures, AbstractGetTests):
    @pytest.fixture
    def fs(self, cluster: Cluster) -> Seeded:
        return Seeded(cluster)

    @pytest.fixture
    def fs_path(self) -> str:
        return "/fresh"


@pytest.fixture(scope="module")
def files(cluster: Cluster) -> dict[str, bytes]:
    names = ["a.txt", "b.txt", "sub/c.txt", "sub/deep/d.csv", "e f+%20ü.txt"]
    return {
        f"/fs/{n}": cluster.write(f"/fs/{n}", random.randbytes(50_000 * i))
        for i, n in enumerate(names)
    }


@pytest.fixture
def fs() -> Any:
    return fsspec.filesystem("millrace")


def test_reading(fs: Any, files: dict[str, bytes]) -> None:
    assert type(fs) is MillraceFileSystem  # by the entry point
    assert fs.cat(list(files)) == fs.cat("/fs/", recursive=True) == files
    assert fs.cat("/fs/b.txt") == fs.cat_file("millrace:///fs/b.txt") == files["/fs/b.txt"]
    data = files["/fs/sub/c.txt"]
    assert fs.cat_file("/fs/sub/c.txt", 10, 20) == data[10:20]
    assert fs.cat_file("/fs/sub/c.txt", -10) == data[-10:]
    assert fs.cat_file("/fs/sub/c.txt", 5, -5) == data[5:-5]
    assert fs.head("/fs/sub/c.txt", 5) == data[:5] and fs.tail("/fs/sub/c.txt", 5) == data[-5:]
    parts = fs.cat_ranges(["/fs/b.txt", "/fs/none", "/fs/b.txt"], [0, 0, 7], [3, 3, 9])
    assert parts[0] == files["/fs/b.txt"][:3] and parts[2] == files["/fs/b.txt"][7:9]
    assert isinstance(parts[1], FileNotFoundError)
    with fsspec.open("millrace:///fs/sub/deep/d.csv") as f:
        assert f.read() == files["/fs/sub/deep/d.csv"]
    assert fs.cat(["/fs/b.txt", "/fs/none"], on_error="omit") == {"/fs/b.txt": files["/fs/b.txt"]}


def test_names(fs: Any, files: dict[str, bytes]) -> None:
    assert fs.ls("/fs", detail=False) == [
        "/fs/a.txt",
        "/fs/b.txt",
        "/fs/e f+%20ü.txt",
        "/fs/sub",
    ]
    assert fs.ls("/fs/b.txt") == [fs.info("/fs/b.txt")]
    assert sorted(fs.find("/fs")) == sorted(files)
    assert fs.find("/fs/b.txt") == ["/fs/b.txt"] and fs.find("/fs/none") == []
    assert fs.glob("/fs/**/*.txt") == sorted(p for p in files if p.endswith(".txt"))
    assert fs.glob("millrace:///fs/*.txt") == sorted(["/fs/a.txt", "/fs/b.txt", "/fs/e f+%20ü.txt"])
    assert fs.isdir("/fs/sub") and fs.isfile("/fs/a.txt") and not fs.exists("/fs/none")
    assert fs.info("/fs/b.txt")["size"] == fs.size("/fs/b.txt") == 50_000
    assert fs.ukey("/fs/b.txt") == pickle.loads(pickle.dumps(fs)).ukey("/fs/b.txt")
    assert fs.modified("/fs/b.txt").year > 2000


def test_urls_of_bound_buckets(fs: Any, cluster: Cluster) -> None:
    s3 = cluster.s3.client()
    for i in range(3):
        s3.put_object(Bucket="bucket", Key=f"dir/{i}.bin", Body=b"%d" % i)
    assert fs.cat("s3://bucket/dir/1.bin") == b"1"
    assert fs.cat("s3://bucket/dir/*.bin") == {f"/s3/dir/{i}.bin": b"%d" % i for i in range(3)}
    assert "/s3/dir" in fs.ls("s3://bucket", detail=False)
    assert fs.open("s3://bucket/dir/2.bin").read() == b"2"
    with pytest.raises(FileNotFoundError, match="not bound"):
        fs.cat("s3://bucket-of-others/x")


def test_writing_is_refused(fs: Any) -> None:
    for write in (fs.mkdir, fs.rm, fs.touch, lambda p: fs.open(p, "wb"), lambda p: fs.pipe(p, b"")):
        with pytest.raises(OSError, match="write=through") as raised:
            write("/fs/new")
        assert raised.value.errno == errno.EROFS


@pytest.mark.parametrize(
    "look_again",
    [
        lambda fs, top: fs.invalidate_cache(),
        lambda fs, top: fs.invalidate_cache(top),
        lambda fs, top: fs.ls(f"{top}/d", refresh=True),
        lambda fs, top: fs.glob(f"{top}/*/*", refresh=True),
        lambda fs, top: [fs.exists(f"{top}/d/{n}", refresh=True) for n in ("new", "gone", "other")],
    ],
)
def test_looking_again(fs: Any, cluster: Cluster, look_again: Any) -> None:
    s3, key = cluster.out_s3.client(), f"again-{random.getrandbits(64)}"
    top = f"/out-s3/{key}"
    for name in ("gone", "other"):
        s3.put_object(Bucket="out", Key=f"{key}/d/{name}", Body=b"old")
    assert len(fs.ls(f"{top}/d")) == 2 and not fs.exists(f"{top}/d/new")
    assert fs.cat_file(f"{top}/d/gone") == fs.cat_file(f"{top}/d/other") == b"old"
    s3.delete_object(Bucket="out", Key=f"{key}/d/gone")
    for name in ("new", "other"):
        s3.put_object(Bucket="out", Key=f"{key}/d/{name}", Body=b"new")
    look_again(fs, top)
    assert not fs.exists(f"{top}/d/gone")
    assert fs.cat_file(f"{top}/d/new") == fs.cat_file(f"{top}/d/other") == b"new"
    assert fs.ls(f"{top}/d", detail=False) == [f"{top}/d/new", f"{top}/d/other"]


def test_a_deep_pattern_lists_once(fs: Any, cluster: Cluster) -> None:
    s3, log = cluster.out_s3.client(), cluster.out_s3.access_log
    keys = [f"deep/day={i:02}/h/part.parquet" for i in range(30)]
    for key in [*keys, "deep/empty/inner/", "deep/day=00.txt"]:
        s3.put_object(Bucket="out", Key=key, Body=b"")
    fs.invalidate_cache("/out-s3/deep")
    assert fs.glob("/out-s3/deep/**/*.parquet") == [f"/out-s3/{key}" for key in keys]
    assert 1 <= log.read_text().count("prefix=deep") <= 3
    assert "/out-s3/deep/empty/inner" in fs.glob("/out-s3/deep/**")
    (cluster.out / "deep/empty").mkdir(parents=True)
    fs.invalidate_cache("/out/deep")
    for top in ("/out-s3/deep", "/out/deep", "/out-s3/deep/none", "/out-s3/deep/day=00.txt"):
        walked = fsspec.AbstractFileSystem.find(fs, top, withdirs=True, detail=True)
        found = fs.find(top, withdirs=True, detail=True)
        assert [(p, i["type"]) for p, i in found.items()] == [
            (p, i["type"]) for p, i in walked.items()
        ]


def test_keys_below_the_name_of_a_file() -> None:
    """The server of these tests cannot store them; see "Names in S3" in docs/ufs.md."""
    sizes = {"/empty": 0, "/empty/d/f": 1, "/full": 1, "/full.txt": 1, "/full/d/f": 1}
    keys = [Entry(path, "file", size, None, None) for path, size in sizes.items()]
    found = _walk._list_flat(SimpleNamespace(find=lambda *_, **__: keys), "/")
    assert [e.path for e in found if e.is_dir()] == ["/empty", "/empty/d"]
    assert [e.path for e in found if e.is_file()] == ["/empty/d/f", "/full", "/full.txt"]
