"""A file whose threads may each seek and then read."""

import os
import threading
from collections.abc import Callable
from typing import Any

from ._file import File, Version
from ._fork import follow


def _from_own_position(read: Callable[..., Any]) -> Any:
    def method(self: ThreadedFile, /, *arguments: Any) -> Any:
        with self._lock:
            self._take_position()
            return read(self, *arguments)

    method.__name__, method.__doc__ = read.__name__, read.__doc__
    return method


class ThreadedFile(File):
    """A File in which a thread's read begins where that thread has just sought.

    DuckDB's threads share one file and take no lock around a seek and its read. Others, such as
    pyarrow's CSV reader, pass a stream from thread to thread. So a read without a seek of its own
    continues at the file's position.
    """

    def __init__(self, version: Version, local: bool = False) -> None:
        super().__init__(version, local)
        self._lock = threading.RLock()
        self._own = threading.local()
        # The target of the latest seek, until something reads from there. Its thread has this list.
        self._latest: list[int] = []
        follow(self)

    def forked(self) -> None:
        """Replace the lock, which another thread of the parent may have held."""
        self._lock = threading.RLock()

    def _take_position(self) -> None:
        own = getattr(self._own, "target", None)
        if not own:
            self._latest.clear()
        elif own is self._latest:
            own.clear()
        else:
            super().seek(own.pop())
            self._latest = []

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        """Set the position of the file, and of this thread's next read."""
        with self._lock:
            if whence == os.SEEK_CUR:
                self._take_position()
            position = super().seek(offset, whence)
            self._own.target = self._latest = [position]
            return position

    def tell(self) -> int:
        """Return where this thread's next read begins."""
        with self._lock:
            own: list[int] | None = getattr(self._own, "target", None)
            return own[0] if own and not self.closed else super().tell()

    peek = _from_own_position(File.peek)
    read = _from_own_position(File.read)
    read1 = _from_own_position(File.read1)
    readinto = _from_own_position(File.readinto)
    readinto1 = _from_own_position(File.readinto1)
    readline = _from_own_position(File.readline)
