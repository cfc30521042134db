"""What the examples share: their flags, the cache, and other ways to read the same files."""

import argparse
import functools
import io
import mmap
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import fsspec

import millrace
from millrace.fs import MillraceFileSystem

type Buffer = mmap.mmap | memoryview

WORKERS = min(os.cpu_count() or 1, 4)
"""How many processes a DataLoader has, if no flag says so."""

_AT_ONCE = 16  # requests of boto3


def parser(about: str | None) -> argparse.ArgumentParser:
    """Return what reads the flags that all examples have."""
    flags = argparse.ArgumentParser(
        description=about, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    flags.add_argument("uri", help="s3://bucket/prefix, or with --private also file:///folder")
    flags.add_argument("--private", action="store_true", help="use a private cache, no cluster")
    flags.add_argument("--endpoint", metavar="URL", help="the S3 server, if it is not that of AWS")
    flags.add_argument("--local", type=Path, metavar="DIR", help="compare with a copy in DIR")
    flags.add_argument("--make", type=int, metavar="N", help="first make N sample files there")
    return flags


def cache(options: argparse.Namespace) -> tuple[MillraceFileSystem, str]:
    """Return the file system of the cache, and the path that the URI has in it."""
    try:
        if options.private:
            store = {"endpoint": options.endpoint} if options.endpoint else {}
            return millrace.local(options.uri, **store), "/"
        millrace.connect()  # says at once if there is no gateway
        fs = fsspec.filesystem("millrace")
        return fs, fs.info(options.uri)["name"]
    except OSError as e:
        if options.make and isinstance(e, FileNotFoundError):
            sys.exit(f"{e}; Millrace finds new files within a minute: run this without --make then")
        sys.exit(f"{options.uri}: {e}")


def passes(fs: MillraceFileSystem, path: str) -> Iterator[str]:
    """Yield the names of two passes over the cache. The first says how cold it is."""
    files = list(fs.client.find(path, cached=True))
    share = sum(f.cached or 0 for f in files) / max(sum(f.size for f in files), 1)
    yield f"Millrace, first pass ({share:.0%} cached)"
    yield "Millrace, later pass"


def rate(name: str, work: Callable[[], Iterable[int]]) -> None:
    """Do some work, which yields the size of each file or sample, and print how fast it went."""
    begin = time.perf_counter()
    sizes = list(work())
    seconds = time.perf_counter() - begin
    if not sizes:
        sys.exit(f"{name}: there are no such files")
    speed = f"{len(sizes) / seconds:10,.1f} /s {sum(sizes) / seconds / 2**20:10,.1f} MiB/s"
    print(f"{name:36}{len(sizes):8,} in {seconds:7.2f} s {speed}", flush=True)


@dataclass(frozen=True)
class Folder:
    """Files of this host."""

    root: Path

    def names(self, suffix: str = "") -> list[str]:
        found = (p for p in self.root.rglob(f"*{suffix}") if p.is_file())
        return sorted(str(p.relative_to(self.root)) for p in found)

    def read_many(self, names: Iterable[str]) -> list[bytes]:
        return [(self.root / n).read_bytes() for n in names]

    def open(self, name: str) -> BinaryIO:
        return (self.root / name).open("rb")

    def whole(self, name: str) -> Buffer:
        """Return the bytes of a large file."""
        with self.open(name) as f:
            return mmap.mmap(f.fileno(), 0, access=mmap.ACCESS_READ)

    def add(self, file: Path, name: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, self.root / name)


@dataclass(frozen=True)
class Bucket:
    """Objects below a prefix, read by boto3 with many requests at once."""

    name: str
    prefix: str
    endpoint: str | None

    @property
    def client(self) -> Any:
        return _client(self.endpoint, os.getpid())

    def names(self, suffix: str = "") -> list[str]:
        pages = self.client.get_paginator("list_objects_v2").paginate(
            Bucket=self.name, Prefix=self.prefix
        )
        keys = (o["Key"] for page in pages for o in page.get("Contents", []))
        return [
            k.removeprefix(self.prefix) for k in keys if k.endswith(suffix) and not k.endswith("/")
        ]

    def read_many(self, names: Iterable[str]) -> list[bytes]:
        with ThreadPoolExecutor(_AT_ONCE) as threads:
            return list(threads.map(lambda n: self.open(n).read(), names))

    def open(self, name: str) -> BinaryIO:
        body: BinaryIO = self.client.get_object(Bucket=self.name, Key=self.prefix + name)["Body"]
        return body

    def whole(self, name: str) -> Buffer:
        data = io.BytesIO()
        self.client.download_fileobj(self.name, self.prefix + name, data)
        return data.getbuffer()

    def add(self, file: Path, name: str) -> None:
        with file.open("rb") as body:
            self.client.put_object(Bucket=self.name, Key=self.prefix + name, Body=body)


@functools.cache
def _client(endpoint: str | None, process: int) -> Any:
    """Return the boto3 client of a process. Those of a DataLoader must not share one."""
    import boto3
    from botocore.config import Config

    config = Config(max_pool_connections=_AT_ONCE)
    return boto3.client("s3", endpoint_url=endpoint, config=config)


type Source = Folder | Bucket
"""Files that are read without Millrace."""


def origin(options: argparse.Namespace) -> Source:
    """Return the files at the URI. ImportError: that takes boto3."""
    scheme, _, place = options.uri.partition("://")
    if scheme == "file":
        return Folder(Path(place))
    if scheme != "s3":
        sys.exit(f"{options.uri}: want s3://bucket/prefix")
    import boto3  # noqa: F401

    bucket, _, prefix = place.partition("/")
    return Bucket(bucket, prefix.rstrip("/") + "/" if prefix else "", options.endpoint)


def others(options: argparse.Namespace) -> Iterator[tuple[str, Source]]:
    """Yield what the cache is compared with: the origin, and a local copy if there is one."""
    try:
        source = origin(options)
    except ImportError:
        print("The origin is left out, since boto3 is missing: pip install boto3")
    else:
        yield "origin by boto3" if isinstance(source, Bucket) else "origin", source
    if options.local:
        yield "local files, first pass", Folder(options.local)
        yield "local files, later pass", Folder(options.local)
