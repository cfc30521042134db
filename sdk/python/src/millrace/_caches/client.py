"""Clients of private caches, and which of them this process has opened."""

import errno
import fcntl
import os
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from .._client import Client
from .._connection import Connection
from .._pool import Pool
from .._recalls import Recalls
from .config import Config
from .directory import Directory
from .handle import Handle

_RECONNECT_TIMEOUT = 30.0


class _PrivatePool(Pool):
    """Starts its cache when a request finds none, and refuses the changes of a reader."""

    def __init__(self, handle: Handle, timeout: float) -> None:
        super().__init__(handle.directory.socket, timeout)
        self.handle = handle

    def dial(self) -> Connection:
        return Connection(self.handle.dial())

    def _connect(self) -> Connection:
        try:
            return self.dial()
        except ConnectionError:
            self.handle.revive()
        return self.dial()

    def take(self, path: str) -> Connection:
        if not self.handle.config.writing:
            why = "read-only: to write, open the cache by millrace.local with write=through"
            raise OSError(errno.EROFS, why, path)
        lock = self.handle.begin_write()
        try:
            connection = super().take(path)
        except BaseException:
            lock.close()
            raise
        connection.lock = lock
        return connection

    def give(self, connection: Connection) -> None:
        if lock := connection.lock:
            connection.lock = None
            with lock:
                fcntl.flock(lock, fcntl.LOCK_UN)  # a forked child may have a copy
        super().give(connection)


class PrivateClient(Client):
    """The client of a private cache. Its pickle names that cache, and holds no keys."""

    pool: _PrivatePool

    def __init__(self, handle: Handle, timeout: float) -> None:
        self.pool = _PrivatePool(handle, timeout)
        self.recalls = Recalls(self.pool)

    @property
    def handle(self) -> Handle:
        """The cache."""
        return self.pool.handle

    def __reduce__(self) -> tuple[Any, ...]:
        config = replace(self.handle.config, access="")
        return _unpickle, (config, self.handle.named, self.pool.patience)


def handle_of(config: Config, named: str | None) -> Handle:
    """Return a handle for the config of another process, with the keys of this one."""
    environ = dict(os.environ)
    if config.server and "://" in config.server:
        environ["AWS_ENDPOINT_URL_S3"] = config.server
    return Handle(replace(config, access=config.in_environment(environ).access), named, environ)


def _unpickle(config: Config, named: str | None, timeout: float) -> PrivateClient:
    handle = handle_of(config, named)
    here = config.in_environment(handle.environ)
    if here.has_source_of(config) and here.view != config.view:  # another profile or user
        handle = Handle(here, named, handle.environ)
    return opened.client(handle, timeout)


class _Opened:
    """The private caches that this process has opened. Their connections keep them running."""

    def __init__(self) -> None:
        self._clients: dict[object, PrivateClient] = {}
        self.on_change: Callable[[], object] = lambda: None

    def client(self, handle: Handle, timeout: float = _RECONNECT_TIMEOUT) -> PrivateClient:
        """Return the one client for a cache and a set of write options."""
        key = (
            handle.directory,
            handle.config.name,
            frozenset(handle.config.writing.items()),
            timeout,
        )
        if not (client := self._clients.get(key)):
            client = self._clients.setdefault(key, PrivateClient(handle, timeout))
            self.on_change()
        return client

    def handles(self) -> list[Handle]:
        """Return one handle for each cache: the latest that may write, else the latest."""
        handles = [client.handle for client in list(self._clients.values())]
        handles.sort(key=lambda handle: bool(handle.config.writing))
        return list({handle.directory: handle for handle in handles}.values())

    def forget(self, directory: Directory) -> None:
        """Drop the clients of a cache that was stopped."""
        for key, client in list(self._clients.items()):
            if client.handle.directory == directory:
                self._clients.pop(key, None)
                client.close()
        self.on_change()


opened = _Opened()
