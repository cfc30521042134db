"""Private caches: a cluster of one process for one user and one under-store.

It is `millrace up` in the background, without a mount, so it needs neither root nor FUSE. All
processes of the user that name the same under-store share it. It ends by itself when none of
them has been connected for a while, and its data stays for the next time.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ._caches import process
from ._caches.client import PrivateClient, opened
from ._caches.config import Config
from ._caches.handle import Handle
from .fs import MillraceFileSystem

# fsspec would go on resolving millrace:/// URLs to the cache that it found first.
opened.on_change = MillraceFileSystem.clear_instance_cache


class _Default(str):
    """A value that the caller has not named, and that leaves a running cache as it is."""


_MEMORY, _IDLE_EXIT = _Default(process.DEFAULT_MEMORY), _Default(process.DEFAULT_IDLE_EXIT)


@dataclass(frozen=True)
class PrivateCache:
    """Which under-store is cached, and how. What is None, `millrace up` decides."""

    uri: str
    directory: str | os.PathLike[str] | None = None
    """Where the cache is stored: by default below ``$XDG_CACHE_HOME`` or ``~/.cache``, and with
    native or write-back files below ``$XDG_DATA_HOME`` or ``~/.local/share``."""
    size: str | None = None
    """How large it may get, such as ``"200GiB"``: by default 80 % of what is free at first."""
    memory: str = _MEMORY
    """How much of it may be in memory, such as ``"8GiB"``."""
    options: Mapping[str, str] = field(default_factory=dict)
    """Options of the under-store, such as ``{"endpoint": "http://127.0.0.1:9000"}``."""
    idle_exit: str = _IDLE_EXIT
    """After what time without a user its process ends."""

    @property
    def data_dir(self) -> Path:
        """Where the cache and its log lie. It may be removed when no process uses it."""
        return self._handle().directory.path

    def start(self) -> str:
        """Make it run with these settings and the present keys, and return its socket."""
        return self._open().handle.directory.socket

    def stop(self) -> None:
        """Stop it, if it runs; see PrivateFileSystem.stop."""
        _stop(self._handle())

    def _open(self) -> PrivateClient:
        handle = self._handle()
        handle.apply()
        client = opened.client(handle)
        client.pool.handle = handle  # with the latest keys
        client.close()  # its connections may be those of an earlier run
        return client

    def _handle(self) -> Handle:
        limits = {"size": self.size, "memory": self.memory, "idle_exit": self.idle_exit}
        named = {k: str(v) for k, v in limits.items() if not isinstance(v, _Default | None)}
        directory = None if self.directory is None else os.fspath(self.directory)
        if directory is not None and not directory.startswith("~"):
            directory = str(Path(directory).absolute())
        return Handle(Config.of(self.uri, self.options, named, os.environ), directory, os.environ)


class PrivateFileSystem(MillraceFileSystem):
    """The file system of a private cache; see millrace.local.

    Where it is unpickled, in a worker process or another day, the cache is started if need be.
    """

    cachable = False  # the same arguments mean another cache in another environment
    client: PrivateClient

    def __init__(self, uri: str, **options: Any) -> None:
        self._set_up(PrivateCache(uri, **options)._open())
        self.client.pool.check()

    @property
    def data_dir(self) -> Path:
        """Where the cache and its log lie."""
        return self.client.handle.directory.path

    def stop(self) -> None:
        """Stop the cache and keep its data. The next request of any program starts it again.

        OSError with EBUSY: files were still open for writing after 30 seconds. With write=back it
        waits for the uploads; OSError with EIO: it has stopped, but changes stay pending.
        """
        _stop(self.client.handle)


def _stop(handle: Handle) -> None:
    handle.stop()
    opened.forget(handle.directory)


def local(
    uri: str,
    *,
    directory: str | None = None,
    size: str | None = None,
    memory: str = _MEMORY,
    idle_exit: str = _IDLE_EXIT,
    **options: str,
) -> PrivateFileSystem:
    """Return a file system of fsspec that reads an under-store through a cache of this user.

    >>> fs = millrace.local("s3://bucket/prefix")
    >>> fs.cat_file("/images/7.jpg")

    The cache is a process in the background that all programs of the user share. It needs neither
    root nor FUSE, and ends when none of them has been connected for ``idle_exit``. Its data lies
    in ``fs.data_dir``, and stays there for the next time.

    ``size`` bounds it, such as "200GiB"; by default it may take 80 % of what is free when it is
    made. ``directory`` is where it lies, by default below ``~/.cache/millrace``, and ``memory``
    how much of it may be in memory. Other options are those of the under-store, such as
    ``endpoint="http://127.0.0.1:9000"``. Keys come from where the AWS SDKs look for them.

    A cache that runs with other keys or settings is restarted, and keeps its data. The file system
    is read-only without ``write="through"`` or ``write="back"``.
    """
    return PrivateFileSystem(
        uri, directory=directory, size=size, memory=memory, idle_exit=idle_exit, options=options
    )
