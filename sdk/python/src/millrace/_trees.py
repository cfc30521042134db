"""Removing and moving whole directories, one name after the other. Neither is atomic."""

from __future__ import annotations

import contextlib
import errno
import posixpath
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePosixPath

from ._client import Client
from ._entry import Entry

_PARALLEL = 8


def remove(client: Client, entry: Entry, depth: int | None = None) -> None:
    """Remove a file, or a directory with all in it. What is gone meanwhile is no error.

    With a depth, only the files down to that level go.
    """
    with contextlib.suppress(FileNotFoundError):
        # A symbolic link to a directory is listed as one, and must go without being entered.
        with contextlib.suppress(IsADirectoryError):
            client.remove(entry.path)
            return
        if depth is not None and depth < 1:
            return
        children = client.ls(entry)
        with ThreadPoolExecutor(_PARALLEL) as threads:
            list(threads.map(lambda file: remove(client, file), filter(Entry.is_file, children)))
        for child in filter(Entry.is_dir, children):
            remove(client, child, depth and depth - 1)
        if depth is None:
            client.rmdir(entry)


def outermost(names: list[str]) -> list[str]:
    """Leave out the names that are below another one, which may be a symbolic link."""
    known = set(map(PurePosixPath, names))
    return [name for name in names if known.isdisjoint(PurePosixPath(name).parents)]


def move(client: Client, entry: Entry, to: str, *, top: bool = True) -> None:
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
    if top:
        with contextlib.suppress(FileNotFoundError):
            client.rmdir(to)  # as a rename does, this refuses a directory that is not empty
    client.mkdir(to, parents=True)
    try:
        client.rmdir(entry)  # fails for a symbolic link, whose target must not be emptied
        return
    except OSError as e:
        if e.errno != errno.ENOTEMPTY:
            raise
    for child in client.ls(entry):
        move(client, child, f"{to}/{child.name}", top=False)
    with contextlib.suppress(FileNotFoundError):
        client.rmdir(entry)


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
