"""Listing a tree with its directories, as a ``**`` pattern needs it."""

import contextlib
import errno
import posixpath
from operator import attrgetter

from ._client import Client
from ._entry import Entry
from ._kinds import OBJECT_STORES

# What is gone or may not be listed is left out. An outage is an error.
_OMITTED = (FileNotFoundError, NotADirectoryError, PermissionError)


def tree(client: Client, path: str) -> list[Entry]:
    """Return a path and all that is below it, sorted.

    S3 is listed without a delimiter. File systems are walked, since their recursive listings
    have no empty directories and would save no request.
    """
    try:
        todo = [client.stat(path)]
    except _OMITTED:
        return []
    found = []
    mounts = {at.rstrip("/") + "/": uri for at, uri in client.mounts().items()}
    flat = True
    while todo:
        found.append(entry := todo.pop())
        if entry.is_file():
            continue
        if flat and _in_one_bucket(entry.path, mounts):
            try:
                found += _list_flat(client, entry.path)
                continue
            except OSError as e:
                if not isinstance(e, _OMITTED) and e.errno != errno.EOPNOTSUPP:
                    raise
                flat = False  # the keys may list only some prefixes, or the gateway is older
        with contextlib.suppress(*_OMITTED):
            todo += client.ls(entry)
    return sorted(found, key=attrgetter("path"))


def _in_one_bucket(directory: str, mounts: dict[str, str]) -> bool:
    prefix = directory.rstrip("/") + "/"
    own = max(filter(prefix.startswith, mounts), key=len, default="")
    nested = any(at != prefix and at.startswith(prefix) for at in mounts)
    return mounts.get(own, "").partition(":")[0] in OBJECT_STORES and not nested


def _list_flat(client: Client, top: str) -> list[Entry]:
    """Return what a walk would find below top: the keys, and the directories that they imply."""
    found = {top: _directory(top)}
    for entry in client.find(top, markers=True):
        implied = []
        above = entry.path if entry.is_dir() else posixpath.dirname(entry.path)
        while above not in found:
            implied.append(above)
            above = posixpath.dirname(above)
        if found[above].size:  # a file hides the keys below its name, unless it is empty
            continue
        if found[above].is_file():
            implied.append(above)
        for path in implied:
            found[path] = _directory(path)
        if entry.is_file():
            found[entry.path] = entry
    del found[top]
    return list(found.values())


def _directory(path: str) -> Entry:
    return Entry(path, "dir", 0, None, None)
