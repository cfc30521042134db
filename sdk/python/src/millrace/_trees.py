"""Removing and moving whole directories. Neither is atomic."""

import contextlib
import errno
import posixpath
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePosixPath

from ._client import Client
from ._connection import request
from ._entry import Entry

_PARALLEL = 8
# Limits of the local protocol: files of a remove_files, and bytes of a request.
_MOST_REMOVALS = 1000
_LONGEST_REQUEST = 1 << 20


def remove(client: Client, entry: Entry, depth: int | None = None) -> None:
    """Remove a file, or a directory with all in it. What is gone meanwhile is no error.

    With a depth, only the files down to that level go.
    """
    _Remover(client).remove(entry, depth)


class _Remover:
    """Removes one tree, with batches of files until one of these fails."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._batches = True

    def remove(self, entry: Entry, depth: int | None = None) -> None:
        with contextlib.suppress(FileNotFoundError):
            # A symbolic link to a directory is listed as one, and must go without being entered.
            with contextlib.suppress(IsADirectoryError):
                self._client.remove(entry.path)
                return
            if depth is not None and depth < 1:
                return
            children = self._client.ls(entry)
            files, left = list(filter(Entry.is_file, children)), []
            for i in range(0, len(files), _MOST_REMOVALS):
                left += self._remove_batch(files[i : i + _MOST_REMOVALS])
            with ThreadPoolExecutor(_PARALLEL) as threads:
                list(threads.map(self.remove, left))
            for child in filter(Entry.is_dir, children):
                self.remove(child, depth and depth - 1)
            if depth is None:
                self._client.rmdir(entry)

    def _remove_batch(self, files: list[Entry]) -> list[Entry]:
        """Remove files of one directory, and return those that are not known to be gone.

        An error that the gateway answers is not raised: single removals name the file that fails.
        """
        if len(files) < 2 or not self._batches:
            return files
        entries = [{"path": file.path, "version": file.version} for file in files]
        frame = request("remove_files", entries=entries)
        if len(frame) > _LONGEST_REQUEST:
            half = len(files) // 2
            return self._remove_batch(files[:half]) + self._remove_batch(files[half:])
        try:
            removed = self._client.pool.change(frame, posixpath.dirname(files[0].path))["removed"]
        except (OSError, ValueError) as e:
            if isinstance(e, ConnectionError) and e.errno != errno.EHOSTUNREACH:
                raise  # the gateway has ended, and changes are never repeated
            self._batches = False
            return files
        return [file for file, gone in zip(files, removed, strict=True) if not gone]


def outermost(names: list[str]) -> list[str]:
    """Leave out the names that are below another one, which may be a symbolic link."""
    known = set(map(PurePosixPath, names))
    return [name for name in names if known.isdisjoint(PurePosixPath(name).parents)]


def move(client: Client, path: str, to: str, *, into: bool) -> None:
    """Have the gateway give path the name to, as `millrace mv` does.

    into says that the user has named the directory of to. An interrupted move may have made that
    directory, and then continues there.
    """
    frame = request("move", path=path, to=posixpath.dirname(to) if into else to, into=into)
    client.pool.change(frame, path)


def check_unbound(client: Client, path: str) -> None:
    """Refuse to take away a directory in which an under-store is bound, before anything is lost."""
    for mount in client.mounts():
        if f"{mount}/".startswith(path.rstrip("/") + "/"):
            raise OSError(errno.EBUSY, f"an under-store is bound at {mount}", path)
