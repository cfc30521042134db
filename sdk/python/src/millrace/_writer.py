"""A file that is being written."""

import contextlib
import errno
import io
import os
import sys
import threading
import traceback
import warnings
from collections.abc import Iterator
from typing import Any

from . import _fork, _unclosed
from ._connection import Connection, request
from ._entry import Entry, entry_of
from ._pool import Pool

_GATHER = 1 << 20  # smaller writes are sent together
_MOST = 8 << 20  # in one request
_DISCARDED = "it was discarded"


class Writer(io.BufferedIOBase):
    """A binary file of which others see nothing until it is committed, and then all.

    ``close`` commits it, and returns when the under-store has it. It is discarded instead if an
    exception ends its ``with`` block, or if a write has failed. One that is never closed is
    committed when it is garbage, or when the program ends without an exception.
    Threads may share it. It belongs to the process that opened it.
    """

    def __init__(
        self,
        pool: Pool,
        path: str,
        mode: str,
        if_version: str | None,
        autocommit: bool,
        like: Entry | None = None,
    ) -> None:
        self._connection: Connection | None = None  # None: committed or discarded
        if mode not in ("wb", "ab", "xb"):
            raise ValueError(f"mode {mode!r}: want wb, ab or xb")
        self.path, self.mode, self.autocommit = path, mode, autocommit
        self.entry: Entry | None = None
        """The version that was committed last."""
        self._pool = pool
        self._lock = threading.RLock()
        self._closed = False
        self._failure: str | None = None
        self._gathered = bytearray()  # ends at the position
        _fork.follow(self)
        self._connection = pool.take(path)
        _unclosed.follow(self, self._connection)
        with self._working():
            answer = self._ask(
                "create",
                path=path,
                keep=mode == "ab",
                exclusive=mode == "xb",
                if_version=if_version,
                like=like and {"path": like.path, "version": like.version},
            )
        self._size: int = answer["size"]
        self._position: int = self._size

    def __repr__(self) -> str:
        return f"<millrace.Writer {self.path!r}>"

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def discarded(self) -> bool:
        """Whether the program gave the file up, as opposed to its having failed."""
        return self._failure == _DISCARDED

    @property
    def awaits_close(self) -> bool:
        """Whether a close would commit the file."""
        return self._connection is not None and self.autocommit

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return self.mode != "ab"

    def tell(self) -> int:
        return self._position

    def write(self, data: Any, /) -> int:
        """Write all of data."""
        self._check_open()
        view = memoryview(data)
        view = view.cast("B") if view.c_contiguous and view.nbytes else memoryview(view.tobytes())
        with self._working():
            if len(self._gathered) + len(view) >= _GATHER:
                self._send_gathered()
            if len(view) < _GATHER:
                self._gathered += view
            else:
                for at in range(0, len(view), _MOST):
                    self._ask("write", view[at : at + _MOST], offset=self._position + at)
            if view:
                self._position += len(view)
                self._size = max(self._size, self._position)
        return len(view)

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        """Choose where the next write goes. Gaps read as zeros."""
        self._check_open()
        with self._lock:
            bases = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._size}
            if whence not in bases or (position := bases[whence] + int(offset)) < 0:
                raise ValueError(f"cannot seek to {offset} from {whence}")
            if position != self._position:
                if not self.seekable():
                    raise io.UnsupportedOperation("a file in mode ab is written at its end")
                with self._working():
                    self._send_gathered()
                    self._position = position
            return position

    def truncate(self, size: int | None = None, /) -> int:
        """Set the size of the file, by default to the position."""
        self._check_open()
        with self._working():
            self._send_gathered()
            self._size = self._position if size is None else int(size)
            self._ask("truncate", size=self._size)
            if not self.seekable():
                self._position = self._size
            return self._size

    def flush(self) -> None:
        """Do nothing: only sync and close make anything visible or durable."""

    def sync(self) -> Entry:
        """Commit what was written so far, and keep the file open."""
        self._check_open()
        return self._commit("sync")

    def commit(self) -> Entry:
        """Commit the file and close it, also without autocommit."""
        with self._lock:
            self._closed = True
            if self.entry and not self._connection and not self._failure:
                return self.entry
            entry = self._commit("commit")
            self._release()
            return entry

    def close(self) -> None:
        """Commit the file. Without autocommit, leave it to wait for commit or discard."""
        with self._lock:
            if self._closed:
                return
            self._closed = True
            if _closed_by_failed_block():
                self.discard()
            elif self.autocommit:
                self.commit()
            else:
                with self._working():
                    self._send_gathered()

    def discard(self) -> None:
        """Close the file, and drop what is not committed."""
        with self._lock:
            self._closed = True
            # If this fails the connection is closed, which has the same effect a moment later.
            with contextlib.suppress(OSError, ValueError), self._working():
                self._ask("discard")
                self._release()
                self._failure = _DISCARDED

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.discard()

    def __del__(self) -> None:
        if self.awaits_close:
            _unclosed.finish(self, self.path)
        elif self._connection:
            self._fail(_DISCARDED)
            message = f"{self.path} is discarded: it was never committed"
            warnings.warn(message, RuntimeWarning, stacklevel=2)

    def wrapped(self) -> None:
        """Leave it to a wrapper, which buffers bytes, to end the file if nobody closes it."""
        if self._connection:
            _unclosed.hold(self, self._connection)

    def forked(self) -> None:
        """Leave the file to the parent."""
        self._lock = threading.RLock()
        self._fail("it belongs to the process that opened it")

    def _check_open(self) -> None:
        if self._closed:
            raise ValueError("I/O operation on closed file")

    @contextlib.contextmanager
    def _working(self) -> Iterator[None]:
        """Give the file up if a step fails or is interrupted: it might lack something."""
        with self._lock:
            if self._failure:
                raise OSError(errno.EIO, f"the file cannot be written: {self._failure}", self.path)
            if not self._connection:
                raise ValueError("I/O operation on closed file")
            try:
                yield
            except BaseException as e:
                self._fail(str(e) or type(e).__name__)
                raise

    def _fail(self, why: str) -> None:
        if self._connection:
            self._failure = why
            self._connection.close()
            _unclosed.forget(self._connection)
            self._connection = None

    def _release(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            _unclosed.forget(connection)
            self._pool.give(connection)

    def _commit(self, op: str) -> Entry:
        with self._working():
            self._send_gathered()
            self.entry = entry_of(self._ask(op)["entry"])
            return self.entry

    def _send_gathered(self) -> None:
        if self._gathered:
            data, self._gathered = self._gathered, bytearray()
            self._ask("write", memoryview(data), offset=self._position - len(data))

    def _ask(self, op: str, body: memoryview | None = None, **fields: Any) -> dict[str, Any]:
        assert self._connection
        return self._connection.change(request(op, **fields), self.path, body)


def _closed_by_failed_block() -> bool:
    """Tell whether fsspec or pandas closes the file because an exception ends their ``with``.

    Their context managers call close and drop the exception, so only the stack tells. Half a
    file would otherwise replace a whole one. A close by anybody else always commits.
    """
    error = sys.exc_info()[1]
    if error is None:
        return False
    for frame, _ in traceback.walk_stack(sys._getframe()):
        if frame.f_code.co_name == "__exit__":
            if frame.f_globals.get("__name__") not in ("fsspec.core", "pandas.io.common"):
                return False
            given = (*frame.f_locals.values(), *frame.f_locals.get("args", ()))
            return any(value is error for value in given)
    return False
