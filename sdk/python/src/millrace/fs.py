"""The file system of fsspec, by which pandas, pyarrow and many others read and write.

``millrace:///images/7.jpg`` is the URL of /images/7.jpg. An ``s3://`` URL whose bucket is bound
somewhere in the namespace means the file there.
"""

import datetime
import errno
import glob
import io
import os
import posixpath
import shutil
from collections.abc import Sequence
from typing import Any

from fsspec.callbacks import NoOpCallback
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.registry import known_implementations
from fsspec.spec import AbstractFileSystem

from . import _trees, _walk
from ._caches.client import PrivateClient
from ._client import COPY_STEP, Client
from ._discovery import connect
from ._entry import Entry
from ._file import File
from ._layers import Compressed, Text
from ._pending import PendingChange
from ._threaded import ThreadedFile
from ._transaction import Transaction
from ._writer import Writer

type Info = dict[str, Any]

_URI = ("s3://", "s3a://")

# The entry point does this too, but a package that is only on the path has none.
known_implementations.setdefault("millrace", {"class": f"{__name__}.MillraceFileSystem"})


class MillraceFileSystem(AbstractFileSystem):  # type: ignore[misc]
    """Reads and writes through the gateway of this host.

    ``socket`` and ``patience`` are those of ``millrace.connect``.
    """

    protocol = "millrace"
    root_marker = "/"
    transaction_type = Transaction

    def __init__(self, socket: str | None = None, patience: float = 30.0, **options: Any) -> None:
        self._set_up(connect(socket, patience=patience), **options)

    def _set_up(self, client: Client, **options: Any) -> None:
        super().__init__(**options)
        self.client = client
        # fsspec sends each path that it is given through this. That of the class knows no
        # cluster, which must be asked where a bucket is.
        self._strip_protocol = self._path_of  # type: ignore[method-assign]

    @property
    def _fs_token(self) -> Any:
        # Equality and the keys of dask rest on this, and arguments alone identify no private cache.
        if isinstance(self.client, PrivateClient):
            return f"{self._fs_token_}-{self.client.handle.config.name}"
        return self._fs_token_

    def __hash__(self) -> int:
        return hash(self._fs_token)

    def __reduce__(self) -> Any:
        if isinstance(self.client, PrivateClient):  # another process might find another cache
            fresh = {"_intrans": False, "_transaction": None, "_strip_protocol": None}
            return _restore, (type(self), vars(self) | fresh)
        return super().__reduce__()

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(p) for p in path]
        path = str(path)
        if path.startswith(_URI):
            return path.rstrip("/")
        return "/" + path.removeprefix("millrace://").strip("/")

    def _path_of(self, path: Any) -> Any:
        path = type(self)._strip_protocol(path)
        if isinstance(path, list):
            return [self._path_of(p) for p in path]
        return self._bound(path) if path.startswith(_URI) else path

    def _bound(self, uri: str) -> str:
        """Return the path of an object whose bucket is bound."""
        uri = uri.replace(uri[: uri.index(":")], "s3", 1)
        best, at = "", ""
        for path, store in self.client.mounts().items():
            if f"{uri}/".startswith(f"{store}/") and len(store) > len(best):
                best, at = store, path
        if not best:
            raise FileNotFoundError(
                errno.ENOENT, "this bucket is not bound: `millrace ufs add PATH URI` does that", uri
            )
        return at.rstrip("/") + uri[len(best) :] or "/"

    # Names.

    def invalidate_cache(self, path: str | None = None) -> None:
        """Make the next lookups and listings at and below a path ask the under-store."""
        self._resolve(path or "/", refresh=True, recursive=True)

    def flush(self, path: str = "/", *, timeout: float | None = None) -> None:
        """Wait until under-stores with write=back have all that was written; see Client.flush."""
        self.client.flush(self._path_of(path), timeout=timeout)

    def pending(self, path: str = "/") -> list[PendingChange]:
        """Return the changes that they do not have yet, and the conflicts."""
        return list(self.client.pending(self._path_of(path)))

    def discard_pending(self, path: str, *, everything: bool = False) -> int:
        """Give up the refused changes, or all; see Client.discard_pending."""
        return self.client.discard_pending(self._path_of(path), everything=everything)

    def _resolve(self, path: str, refresh: bool, recursive: bool = False) -> str:
        """Return the path in the namespace. With refresh, expire its cached metadata."""
        path = str(self._path_of(path))
        if refresh:
            self.client.expire(path, recursive=recursive)
        return path

    def info(self, path: str, refresh: bool = False, **_: Any) -> Info:
        return _info(self.client.stat(self._resolve(path, refresh)))

    def exists(self, path: str, **options: Any) -> bool:
        try:
            self.info(path, **options)
        except Exception:  # that of fsspec swallows KeyboardInterrupt too
            return False
        return True

    def isfile(self, path: str) -> bool:
        try:
            return bool(self.info(path)["type"] == "file")
        except Exception:  # as in exists
            return False

    def ls(self, path: str, detail: bool = True, refresh: bool = False, **_: Any) -> list[Any]:
        path = self._resolve(path, refresh)
        try:
            found = self.client.ls(path)
        except NotADirectoryError:
            found = [self.client.stat(path)]
        return [_info(e) for e in found] if detail else [e.path for e in found]

    def find(
        self,
        path: str,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        refresh: bool = False,
        **options: Any,
    ) -> Any:
        path = self._resolve(path, refresh, recursive=True)
        if maxdepth is not None or options.get("prefix") or (withdirs and "on_error" in options):
            return super().find(path, maxdepth, withdirs, detail, **options)
        try:
            entries = _walk.tree(self.client, path) if withdirs else self.client.find(path)
            found = {e.path: e for e in entries}
        except FileNotFoundError:
            found = {}
        except NotADirectoryError:
            found = {path: self.client.stat(path)}
        return {p: _info(e) for p, e in found.items()} if detail else list(found)

    def modified(self, path: str, refresh: bool = False) -> datetime.datetime:
        seconds = self.client.stat(self._resolve(path, refresh)).mtime
        if seconds is None:
            raise ValueError(f"the under-store knows no time of {path}")
        return datetime.datetime.fromtimestamp(seconds, datetime.UTC)

    def checksum(self, path: str, refresh: bool = False) -> str:
        """Return the name of the version that is there now."""
        entry = self.client.stat(self._resolve(path, refresh))
        return entry.id or ""

    ukey = checksum

    def metadata(self, path: str, refresh: bool = False, **_: Any) -> dict[str, str]:
        """Return the user metadata of an object, as s3fs does: without x-amz-meta-."""
        headers, user = self.client.metadata(self._resolve(path, refresh)), "x-amz-meta-"
        return {name[len(user) :]: headers[name] for name in headers if name.startswith(user)}

    def getxattr(self, path: str, attr_name: str, **options: Any) -> str | None:
        """Return one value of metadata(), or None."""
        return self.metadata(path, **options).get(attr_name)

    # Bytes.

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: Any = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        if "r" in mode:
            return super().open(path, mode, block_size, cache_options, compression, **options)
        text = {k: options.pop(k) for k in ("encoding", "errors", "newline") if k in options}
        compression = get_compression(str(path), compression)
        file = super().open(path, mode.replace("t", "").replace("b", "") + "b", **options)
        if compression:
            file = Compressed(compr[compression](file, mode=mode[0]), file)
        return file if "b" in mode else Text(file, **text)

    def _open(
        self, path: str, mode: str = "rb", autocommit: bool = True, **options: Any
    ) -> File | Writer:
        if mode == "rb":
            return self.client.open_as(ThreadedFile, self._path_of(path))
        if "+" in mode:
            raise io.UnsupportedOperation(f"mode {mode}: a file is open for reading or for writing")
        like = options.get("like")
        return self.client.create(self._path_of(path), mode, autocommit=autocommit, like=like)

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **_: Any
    ) -> bytes:
        data: bytes = self.cat_ranges([path], start, end, on_error="raise")[0]
        return data

    def cat_ranges(
        self,
        paths: Sequence[str],
        starts: int | Sequence[int | None] | None,
        ends: int | Sequence[int | None] | None,
        max_gap: int | None = None,
        on_error: str = "return",
        **_: Any,
    ) -> list[Any]:
        if not isinstance(starts, Sequence):
            starts = [starts] * len(paths)
        if not isinstance(ends, Sequence):
            ends = [ends] * len(paths)
        parts = [
            self._part(self._path_of(p), start or 0, end)
            for p, start, end in zip(paths, starts, ends, strict=True)
        ]
        return self.client.read_parts(parts, errors="raise" if on_error == "raise" else "return")

    def _part(self, path: str, start: int, end: int | None) -> tuple[str, int, int | None]:
        """Return where a slice is. What is negative counts from the end of the file."""
        if start < 0 or (end is not None and end < 0):
            start, end, _ = slice(start, end).indices(self.client.stat(path).size)
        return path, start, None if end is None else max(end - start, 0)

    def cat(
        self, path: Any, recursive: bool = False, on_error: str = "raise", **_: Any
    ) -> bytes | dict[str, Any]:
        paths = self.expand_path(path, recursive=recursive)
        out: dict[str, bytes] = {}
        for p, data in zip(paths, self.cat_ranges(paths, None, None), strict=True):
            if isinstance(data, Exception):
                if on_error == "omit" or (recursive and isinstance(data, IsADirectoryError)):
                    continue
                if on_error == "raise":
                    raise data
            out[p] = data
        if len(paths) == 1 and not isinstance(path, list) and paths[0] == self._path_of(path):
            return out[paths[0]]
        return out

    # Writing. Files go through open, so that they are part of a transaction.

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **_: Any) -> None:
        with self.open(path, "xb" if mode == "create" else "wb") as file:
            file.write(value)

    def put_file(
        self, lpath: str, rpath: str, callback: Any = None, mode: str = "overwrite", **_: Any
    ) -> None:
        if os.path.isdir(lpath):
            self.makedirs(rpath, exist_ok=True)
            return
        callback = callback or NoOpCallback()
        with open(lpath, "rb") as source, self.open(rpath, "xb" if mode == "create" else "wb") as f:
            before = os.fstat(source.fileno())
            callback.set_size(before.st_size)
            while data := source.read(COPY_STEP):
                callback.relative_update(f.write(data))
            after = os.fstat(source.fileno())
            changed = (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns)
            if changed and source.seekable():
                raise OSError(errno.EBUSY, "it has changed while it was read", lpath)

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        entry = self.client.stat(self._path_of(path1))
        if entry.is_dir():
            self.makedirs(path2, exist_ok=True)
            return
        with self.client.open(entry) as source, self.open(path2, "wb", like=entry) as file:
            shutil.copyfileobj(source, file, COPY_STEP)

    def mkdir(self, path: str, create_parents: bool = True, **_: Any) -> None:
        path = self._path_of(path)
        if create_parents and self.client.exists(path):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)
        self.client.mkdir(path, parents=create_parents)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not exist_ok:
            self.mkdir(path)
        elif not self.isdir(path):
            self.client.mkdir(self._path_of(path), parents=True)

    def rmdir(self, path: str) -> None:
        self.client.rmdir(self._path_of(path))

    def rm_file(self, path: str) -> None:
        self.client.remove(self._path_of(path))

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        names = self._matches(path)
        if recursive:
            names = _trees.outermost(names)
        for name in reversed(names):
            if not recursive or (entry := self.client.stat(name)).is_file():
                self.rm_file(name)
                continue
            _trees.check_unbound(self.client, entry.path)
            _trees.remove(self.client, entry, maxdepth)

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any
    ) -> None:
        """Move as the command mv does: a directory goes whole, and a directory as the target
        takes what is moved."""
        if maxdepth is not None:
            raise ValueError("a directory is moved whole, so maxdepth must be None")
        if isinstance(path2, list):
            for one, other in list(zip(path1, path2, strict=True)):
                self.mv(one, other)
            return
        names, target = self._matches(path1), self._path_of(path2)
        if names == [target]:
            return
        moves = self._places(path1, names, target, str(path2).endswith("/"))
        if len(set(moves.values())) < len(moves):
            raise ValueError(f"several of {path1} would get the same name in {target}")
        for name, to in reversed(moves.items()):
            path = self.client.stat(name).path
            if f"{posixpath.normpath(to)}/".startswith(path.rstrip("/") + "/"):
                raise ValueError(f"{path} cannot be moved into itself, to {to}")
            _trees.check_unbound(self.client, path)
            self.makedirs(posixpath.dirname(to), exist_ok=True)
            into = to == posixpath.join(target, posixpath.basename(path))
            _trees.move(self.client, path, to, into=into)

    def _places(self, source: Any, names: list[str], target: str, into: bool) -> dict[str, str]:
        """Return where each of the names goes that source stands for."""
        if not isinstance(source, (list, tuple, set)):
            base = self._path_of(source)
            if names != [base]:  # a pattern's matches keep the directories that it leaves open
                while glob.has_magic(base) and not self.client.exists(base):
                    base = posixpath.dirname(base)
                names = _trees.outermost([n for n in names if n != base])
                return {n: posixpath.join(target, posixpath.relpath(n, base)) for n in names}
            if not into and not self.isdir(target):
                return {base: target}
        return {n: posixpath.join(target, posixpath.basename(n)) for n in names}

    def _matches(self, paths: Any) -> list[str]:
        """Return what paths or patterns name, in order. A name that exists is no pattern."""
        found: set[str] = set()
        for path in map(self._path_of, paths if isinstance(paths, (list, tuple, set)) else [paths]):
            is_pattern = glob.has_magic(path) and not self.client.exists(path)
            found.update(self.expand_path(path) if is_pattern else [path])
        return sorted(found)


def _restore(cls: type[MillraceFileSystem], state: dict[str, Any]) -> MillraceFileSystem:
    """Make a file system of what a pickle has of it."""
    fs = object.__new__(cls)
    fs.__dict__.update(state, _strip_protocol=fs._path_of)
    return fs


def _info(entry: Entry) -> Info:
    """Return an entry as fsspec has it."""
    kind = "directory" if entry.is_dir() else "file"
    info: Info = {"name": entry.path, "size": entry.size, "type": kind}
    if entry.mtime is not None:
        info["mtime"] = entry.mtime
    if entry.version is not None:
        info["version"] = entry.version
    return info
