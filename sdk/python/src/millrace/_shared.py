"""A small value that a process shares with its children."""

import contextlib
import fcntl
import os
import pickle
import tempfile
import threading
import weakref
from collections.abc import Iterator
from multiprocessing import context, reduction
from typing import Any

from . import _fork


class Shared[T]:
    """A mutable value that children share, however multiprocessing starts them.

    Unlike with multiprocessing.Value, pickle and deepcopy work and give an independent value, and
    a process that is killed releases the lock.
    """

    def __init__(self, value: T) -> None:
        self._adopt(_unnamed_file())
        self._write(value)

    def _adopt(self, descriptor: int) -> None:
        self._descriptor, self._threads = descriptor, threading.Lock()
        weakref.finalize(self, os.close, descriptor).atexit = False
        _fork.follow(self)

    def forked(self) -> None:
        """Replace the lock, which a thread of the parent may have held."""
        self._threads = threading.Lock()

    @contextlib.contextmanager
    def locked(self) -> Iterator[T]:
        """Provide the value, and store its changes."""
        with self._threads:
            try:
                fcntl.lockf(self._descriptor, fcntl.LOCK_EX)
                size = os.fstat(self._descriptor).st_size
                value = pickle.loads(os.pread(self._descriptor, size, 0))
                yield value
                self._write(value)
            finally:
                fcntl.lockf(self._descriptor, fcntl.LOCK_UN)

    def _write(self, value: T) -> None:
        os.pwrite(self._descriptor, pickle.dumps(value), 0)  # pickle ignores what follows

    def __reduce__(self) -> tuple[Any, ...]:
        if context.get_spawning_popen():
            return object.__new__, (Shared,), reduction.DupFd(self._descriptor)
        with self.locked() as value:
            return Shared, (value,)

    def __setstate__(self, inherited: Any) -> None:
        self._adopt(inherited.detach())


def _unnamed_file() -> int:
    if hasattr(os, "memfd_create"):  # not in interpreters that were built for an old glibc
        return os.memfd_create("millrace")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())
