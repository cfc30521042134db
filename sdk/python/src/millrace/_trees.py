"""Removing and moving whole directories. Neither is atomic."""

from __future__ import annotations

import contextlib
import errno
import os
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
# While a directory is moved file by file, this file in it holds the new path, as with
# `millrace mv`. Without it a second run would move the rest into the half-made destination.
MOVE_RECORD = ".millrace-move"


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


def begun_move(client: Client, directory: Entry) -> str | None:
    """Return where a directory was being moved to when that was interrupted."""
    record = f"{directory.path}/{MOVE_RECORD}"
    return os.fsdecode(client.read(record)).removesuffix("\n") if client.exists(record) else None


def move(client: Client, entry: Entry, to: str) -> None:
    """Rename a file or directory; where the under-store cannot, copy and remove it."""
    try:
        client.rename(entry.path, to)
        return
    except OSError as e:
        if e.errno != errno.EXDEV:
            raise
    if entry.is_file():
        client.copy(entry, to)
        client.remove(entry)  # only the version that was copied
        return
    with contextlib.suppress(FileNotFoundError):
        client.rmdir(to)  # as a rename does, this refuses a directory that is not empty
    if _remove_if_empty(client, entry):
        client.mkdir(to, parents=True)
        return
    _write_record(client, entry, to)
    resume_move(client, entry, to)


def resume_move(client: Client, directory: Entry, to: str) -> None:
    """Move what is left in a directory that has the record of its move."""
    record = f"{directory.path}/{MOVE_RECORD}"
    client.mkdir(to, parents=True)
    _move_contents(client, directory, to, record)
    client.remove(record)
    try:
        with contextlib.suppress(FileNotFoundError):
            client.rmdir(directory)
    except OSError:  # files have come meanwhile, for example
        _write_record(client, directory, to)
        raise


def _write_record(client: Client, directory: Entry, to: str) -> None:
    client.write(f"{directory.path}/{MOVE_RECORD}", os.fsencode(to) + b"\n", "xb")


def _remove_if_empty(client: Client, directory: Entry) -> bool:
    """This fails for a symbolic link, whose target must not be emptied."""
    try:
        client.rmdir(directory)
    except OSError as e:
        if e.errno != errno.ENOTEMPTY:
            raise
        return False
    return True


def _move_contents(client: Client, directory: Entry, to: str, record: str) -> None:
    for child in client.ls(directory):
        name = f"{to}/{child.name}"
        if child.path == record:
            continue
        if child.is_file():
            move(client, child, name)
            continue
        client.mkdir(name, parents=True)
        if not _remove_if_empty(client, child):
            _move_contents(client, child, name, record)
            with contextlib.suppress(FileNotFoundError):
                client.rmdir(child)


def check_apart(client: Client, path: str, to: str) -> None:
    """Refuse to move something into itself, also by another path to the same under-store."""
    mounts = {at.rstrip("/") + "/": uri.rstrip("/") + "/" for at, uri in client.mounts().items()}

    def uri(name: str) -> str:
        name = posixpath.normpath(name) + "/"
        at = max(filter(name.startswith, mounts), key=len, default="")
        return mounts.get(at, "") + name[len(at) :]

    if uri(to).startswith(uri(path)):
        raise ValueError(f"{path} cannot be moved into itself: {to} is {uri(to)[:-1]}")


def check_unbound(client: Client, path: str) -> None:
    """Refuse to take away a directory in which an under-store is bound, before anything is lost."""
    for mount in client.mounts():
        if f"{mount}/".startswith(path.rstrip("/") + "/"):
            raise OSError(errno.EBUSY, f"an under-store is bound at {mount}", path)
