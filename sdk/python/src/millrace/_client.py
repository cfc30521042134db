"""The client of this host's gateway."""

import errno
import os
import shutil
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Literal, overload

from . import _names
from ._connection import request
from ._entry import Entry, entry_of
from ._file import File, Version
from ._pending import FlushError, PendingChange, change_of
from ._pool import Pool
from ._read import Item, open_item, read_item, read_items
from ._recalls import Recalls
from ._writer import Writer

type Path = _names.Path | Entry
"""A path of the namespace, or an entry with a ticket for exactly that version."""

type Job = dict[str, Any]
"""A load job, as ``millrace jobs show -o json`` has it."""

COPY_STEP = 4 << 20
_JOB_WAIT = 10_000  # ms
_PREFETCH = 128  # files in a request, whose length is limited


class Client:
    """Reads and writes the files that the gateway of this host knows.

    It may be used by any number of threads, after a fork, and pickled. While the gateway is
    being started anew, requests wait for it, up to ``patience`` seconds.

    Paths begin with a slash. Names that are no UTF-8 have surrogates, as ``os.fsdecode`` makes.
    """

    def __init__(self, socket: str | None = None, *, patience: float = 30.0) -> None:
        self._address = (socket, patience)
        self.pool = Pool(socket, patience)
        self.recalls = Recalls(self.pool)

    def __reduce__(self) -> tuple[Any, ...]:
        return shared, self._address

    def close(self) -> None:
        """Close the connections that are not in use. The client makes new ones if it must."""
        self.pool.close()

    # Names.

    def stat(self, path: Path) -> Entry:
        """Describe a file, with the ticket of its version, or a directory."""
        name = _name(path)
        return entry_of(self._ask("stat", path=name)["entry"])

    def metadata(self, path: Path) -> dict[str, str]:
        """Return the headers that S3 stores with an object, by names in lower case.

        They are "content-type", "x-amz-meta-NAME" and their like. Directories, and files of other
        under-stores, have none.
        """
        headers = self._ask("metadata", path=_name(path))["headers"]
        return {name: _names.from_wire(value) for name, value in headers.items()}

    def exists(self, path: Path) -> bool:
        """Tell whether there is a file or directory."""
        try:
            self.stat(path)
        except FileNotFoundError, NotADirectoryError:
            return False
        return True

    def ls(self, path: Path = "/", *, cached: bool = False) -> list[Entry]:
        """Return what is in a directory, in byte order.

        With cached, entries say how much of them the cluster's caches have.
        """
        return list(self._list(path, recursive=False, cached=cached))

    def find(
        self, path: Path = "/", *, cached: bool = False, markers: bool = False
    ) -> Iterator[Entry]:
        """Yield all files below a directory, in byte order, as they are listed.

        With markers, also the directories that an object marks in S3.
        """
        return self._list(path, recursive=True, cached=cached, markers=markers)

    def expire(self, path: Path = "/", *, recursive: bool = True) -> None:
        """Make the next lookup or listing of a path ask the under-store. Cached bytes stay."""
        self._ask("expire", path=_name(path), recursive=recursive)

    def mounts(self) -> dict[str, str]:
        """Return the URIs of the under-stores by the path that each is bound to."""
        mounts = self._ask("mounts")["mounts"]
        return {_names.from_wire(m["path"]): m["uri"] for m in mounts}

    def _list(self, path: Path, **options: bool) -> Iterator[Entry]:
        name = _name(path)
        after: dict[str, Any] = {}
        while True:
            answer = self._ask("list", path=name, tickets=True, **after, **options)
            if options.get("markers") and not answer.get("markers"):
                raise OSError(errno.EOPNOTSUPP, "upgrade the gateway to list markers", name)
            yield from map(entry_of, answer["entries"])
            if "next" not in answer:
                return
            after = {"after": answer["next"]}

    # Files.

    def open(self, path: Path) -> File:
        """Open a file for reading, in binary mode."""
        return self.open_as(File, path)

    def open_as(self, kind: type[File], path: Path) -> File:
        """Open a file for reading, as an instance of a class."""
        entry, cached = open_item(self.pool, _item(path))
        return kind(Version(self, entry, cached), cached is not None)

    def open_version(self, item: Item) -> tuple[Entry, int]:
        """Return what an item names, and its descriptor, or -1 if this host has not all of it."""
        entry, cached = open_item(self.pool, item)
        if not cached:
            return entry, -1
        with cached:
            return entry, os.dup(cached.fileno())

    def read(self, path: Path) -> bytes:
        """Return the bytes of a file."""
        return read_item(self.pool, _item(path))

    @overload
    def read_many(self, paths: Iterable[Path]) -> list[bytes]: ...

    @overload
    def read_many(self, paths: Iterable[Path], *, errors: Literal["raise"]) -> list[bytes]: ...

    @overload
    def read_many(
        self, paths: Iterable[Path], *, errors: Literal["return"]
    ) -> list[bytes | Exception]: ...

    def read_many(self, paths: Iterable[Path], *, errors: str = "raise") -> list[Any]:
        """Return the bytes of many files, in the order of the paths.

        This is the fastest way to read small files. What is not cached is fetched, many files at
        a time. With errors="return", the exception of a file stands in its place.
        """
        items = [{"path": p} if type(p) is str else _item(p) for p in paths]
        return read_items(self.pool, items, errors != "return")

    def read_ranges(self, path: Path, ranges: Iterable[tuple[int, int]]) -> list[bytes]:
        """Return parts of one version of a file; each range is an offset and a length.

        A part is shorter where the file ends before it does.
        """
        item = _item(path)
        if "ticket" not in item:
            item["ticket"] = self.stat(path).ticket
        return read_items(self.pool, [{**item, "offset": o, "length": n} for o, n in ranges], True)

    @overload
    def read_parts(self, parts: Iterable[tuple[Path, int, int | None]]) -> list[bytes]: ...

    @overload
    def read_parts(
        self, parts: Iterable[tuple[Path, int, int | None]], *, errors: Literal["raise"]
    ) -> list[bytes]: ...

    @overload
    def read_parts(
        self, parts: Iterable[tuple[Path, int, int | None]], *, errors: Literal["return"]
    ) -> list[bytes | Exception]: ...

    def read_parts(
        self, parts: Iterable[tuple[Path, int, int | None]], *, errors: str = "raise"
    ) -> list[Any]:
        """Return parts of many files, in that order.

        Each is a path, an offset and a length, which is None for all that follows.
        Parts of one path may be of different versions if the file is replaced meanwhile, unless
        they are named by an entry with a ticket.
        """
        items = [{**_item(p), "offset": o, **_length(n)} for p, o, n in parts]
        return read_items(self.pool, items, errors != "return")

    # Writing, where the under-store has write=through or write=back. An entry in place of a path
    # is a condition: StaleFileError if the file is no longer of that version.

    def create(
        self, path: Path, mode: str = "wb", *, autocommit: bool = True, like: Entry | None = None
    ) -> Writer:
        """Open a file to replace it (wb), to append to it (ab), or if the name is free (xb).

        Missing directories are made. Without autocommit, close leaves the file to Writer.commit.
        It gets the mode, metadata and tags of the file like.
        """
        return Writer(self.pool, _name(path), mode, _version(path), autocommit, like)

    def write(self, path: Path, data: bytes | bytearray | memoryview, mode: str = "wb") -> Entry:
        """Write a file in a mode of create, and return when it is committed."""
        with self.create(path, mode) as file:
            file.write(data)
            return file.commit()

    def copy(self, path: Path, to: Path) -> Entry:
        """Copy the bytes of a file, also to another under-store."""
        with self.open(path) as source, self.create(to) as file:
            shutil.copyfileobj(source, file, COPY_STEP)
            return file.commit()

    def rename(self, path: Path, to: _names.Path, *, replace: bool = True) -> Entry:
        """Rename a file or directory.

        OSError with EXDEV: between under-stores, and for a directory of S3 that is not empty.
        """
        answer = self._change("rename", path, to=_name(to), exclusive=not replace)
        return entry_of(answer["entry"])

    def remove(self, path: Path) -> None:
        """Remove a file."""
        self._change("remove", path)

    def mkdir(self, path: Path, *, parents: bool = False) -> None:
        """Make a directory. With parents, also those above it, and it may exist."""
        self._change("mkdir", path, parents=parents)

    def rmdir(self, path: Path) -> None:
        """Remove an empty directory."""
        self._change("remove", path, dir=True)

    def _change(self, op: str, path: Path, **fields: Any) -> dict[str, Any]:
        name = _name(path)
        return self.pool.change(request(op, path=name, if_version=_version(path), **fields), name)

    # What under-stores with write=back do not have yet. Elsewhere nothing is pending.

    def flush(self, path: Path = "/", *, timeout: float | None = None) -> None:
        """Return when the under-store has all that was committed at and below a path.

        It also retries refused changes. FlushError: some are refused, or somebody else has written
        their objects. While the under-store is away it waits, until TimeoutError after timeout
        seconds; the uploads go on.
        """
        name, began = _name(path), time.monotonic()
        answer = self._ask("flush", path=name)
        while "waiting" in answer:
            if timeout is not None and time.monotonic() - began >= timeout:
                raise TimeoutError(errno.ETIMEDOUT, answer["message"], name)
            answer = self._ask("flush", path=name, mark=answer.get("mark"))
        if not answer["flushed"]:
            error = FlushError(errno.EIO, answer["message"])
            error.failed = [change_of(c) for c in answer["failed"]]
            raise error

    def pending(self, path: Path = "/") -> Iterator[PendingChange]:
        """Yield the pending changes and the conflicts at and below a path."""
        after = ""
        while True:
            answer = self._ask("pending", path=_name(path), after=after)
            yield from map(change_of, answer["changes"])
            if not (after := answer.get("next", "")):
                return

    def discard_pending(self, path: Path, *, everything: bool = False) -> int:
        """Give up the refused changes at and below a path, or all; return their number.

        Their data is lost. Conflicts are forgotten, and count too; their saved files stay.
        """
        name = _name(path)
        frame = request("discard_pending", path=name, all=everything)
        return int(self.pool.change(frame, name)["count"])

    # The cache.

    def prefetch(self, paths: Iterable[Path]) -> None:
        """Have files fetched into the cache, and return at once. This is a hint: no errors."""
        items = [_item(p) for p in paths]
        for i in range(0, len(items), _PREFETCH):
            self._ask("prefetch", files=items[i : i + _PREFETCH])

    def load(
        self, paths: Path | Sequence[Path], progress: Callable[[Job], object] | None = None
    ) -> Job:
        """Cache all files below the paths, and return the load job when it has ended.

        progress is called with the state of the job whenever that changes. OSError: not every
        file is cached now. To interrupt the call does not end the job.
        """
        if isinstance(paths, (str, bytes, os.PathLike, Entry)):
            paths = [paths]
        job: Job = self._ask("load", paths=[_name(p) for p in paths])["job"]
        while True:
            if progress:
                progress(job)
            if job["finished"]:
                break
            job = self._ask("job", id=job["id"], wait=_JOB_WAIT)["job"]
        if job["state"] != "succeeded":
            reason = job["error"] or f"{job['files']['failed']} files failed"
            raise OSError(
                errno.EIO,
                f"load job {job['id']} {job['state']}: {reason}; `millrace jobs show {job['id']}` "
                "says more",
            )
        return job

    def _ask(self, op: str, **fields: Any) -> dict[str, Any]:
        """Return the answer to a request that brings no descriptors."""
        answer, _ = self.pool.call(request(op, **fields), about=fields.get("path"))
        return answer


def _name(path: Path) -> str:
    return path.path if isinstance(path, Entry) else _names.text(path)


def _version(path: Path) -> str | None:
    return path.version if isinstance(path, Entry) else None


def _length(length: int | None) -> Item:
    return {} if length is None else {"length": length}


def _item(path: Path) -> Item:
    """Return what stands for a path in a request."""
    if isinstance(path, Entry):
        return {"path": path.path, "ticket": path.ticket} if path.ticket else {"path": path.path}
    return {"path": _names.text(path)}


_shared: weakref.WeakValueDictionary[tuple[str | None, float], Client] = (
    weakref.WeakValueDictionary()
)


def shared(socket: str | None, patience: float) -> Client:
    """Return the client of this process for a gateway.

    There is one, however often it is asked for or comes out of a pickle, since each has its own
    connections.
    """
    client = _shared.get((socket, patience))
    if client is None:
        client = _shared[socket, patience] = Client(socket, patience=patience)
    return client
