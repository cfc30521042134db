"""Open files."""

import io
import mmap
import os
from typing import TYPE_CHECKING, Any, SupportsIndex

from ._entry import Entry
from ._read import open_item, pread_into, read_into

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

    from ._client import Client

_LOCAL_BUFFER = 8 << 10
_REMOTE_BUFFER = 256 << 10  # a page of the cache


class Version(io.RawIOBase):
    """One version of a file, read from a descriptor while there is one, or else by the gateway."""

    # File objects own the descriptors, so that the collector closes them after an interrupt.
    _cached: io.FileIO | None = None
    _descriptor = -1  # of _cached
    _own: io.FileIO | None = None  # see fileno

    def __init__(self, client: Client, entry: Entry, cached: io.FileIO | None = None) -> None:
        self.client, self.entry = client, entry
        self.id, self.size = entry.id or "", entry.size
        self.position = 0
        self._item = {"path": entry.path, "ticket": entry.ticket}
        if cached:
            self.keep(cached)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self.position

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_CUR:
            offset += self.position
        elif whence == os.SEEK_END:
            offset += self.size
        elif whence != os.SEEK_SET:
            raise ValueError(f"whence is {whence}: want 0, 1 or 2")
        if offset < 0:
            raise ValueError(f"position is {offset}: want 0 or more")
        self.position = offset
        return offset

    def readinto(self, room: WriteableBuffer) -> int:
        n = self.pread_into(self.position, room)
        self.position += n
        return n

    def readall(self) -> bytes:
        data = self.pread(self.position, self.size)
        self.position += len(data)
        return data

    def pread(self, offset: int, size: int) -> bytes:
        try:  # the short way first, since most of a small read is Python's own time
            data = os.pread(self._descriptor, size, offset)
            if len(data) == size:
                return data
        except OSError, OverflowError:  # no descriptor, or an offset that is none
            pass
        size = min(size, max(self.size - offset, 0))
        room = bytearray(size)
        self.pread_into(offset, room)
        return bytes(room)

    def pread_into(self, offset: int, room: WriteableBuffer) -> int:
        if self.closed:
            raise ValueError("the file is closed")
        if offset < 0:
            raise ValueError(f"offset is {offset}: want 0 or more")
        view = memoryview(room).cast("B")[: max(self.size - offset, 0)]
        n = 0 if self._descriptor < 0 else pread_into(self._descriptor, view, offset)
        if n < len(view):  # there is no descriptor, or it was given up
            item = {**self._item, "offset": offset + n}
            read_into(self.client.pool, item, view[n:], self.keep)
        return len(view)

    def keep(self, cached: io.FileIO) -> None:
        """Read from this file from now on, until it is recalled."""
        with self.client.recalls.lock:
            if self.closed or self.client.recalls.holds(self._descriptor):
                cached.close()  # another thread was faster
                return
            if self._descriptor < 0:
                self._cached, self._descriptor = cached, cached.fileno()
            else:  # the number stays, since other threads may be about to read from it
                os.dup2(cached.fileno(), self._descriptor, inheritable=False)
                cached.close()
        self.client.recalls.hold(self._descriptor, self)

    def forked(self) -> None:
        """Leave the descriptor that a child has of its parent, which follows no recalls here."""
        self._descriptor = -1
        if self._cached:
            self._cached.close()

    def fresh(self) -> io.FileIO:
        """Return a descriptor that no recall takes back, for the caller to close."""
        if self.closed:
            raise ValueError("the file is closed")
        _, cached = open_item(self.client.pool, self._item)
        if not cached:
            raise io.UnsupportedOperation(
                f"{self.entry.path}: this host does not have the whole file in its cache, or does "
                "not give it away to this user; load it, or read it"
            )
        return cached

    def fileno(self) -> int:
        if not self._own:
            with self.fresh() as passed:  # which shares its position with other processes
                try:
                    self._own = io.FileIO(f"/proc/self/fd/{passed.fileno()}")
                except OSError as e:
                    raise io.UnsupportedOperation(f"{self.entry.path}: {e.strerror}") from e
        return self._own.fileno()

    def close(self) -> None:
        if self.closed:
            return
        super().close()
        passed, self._descriptor = self._descriptor, -1
        if self._cached:
            self.client.recalls.release(passed)
            self._cached.close()
        if self._own:
            self._own.close()


class File(io.BufferedReader):
    """One version of a file, open for reading in binary mode.

    It reads that version to the end, whatever becomes of the path; if the under-store has lost
    it and the cache has not all of it, the error is StaleFileError.

    A file that this host has whole in its cache is read like a local one. Reads at offsets
    (``pread``, ``pread_into``) may be done from several threads at once.
    """

    def __init__(self, version: Version, local: bool = False) -> None:
        super().__init__(version, _LOCAL_BUFFER if local else _REMOTE_BUFFER)
        self._version = version
        self.pread = version.pread  # type: ignore[method-assign] # spares half a microsecond

    @property
    def name(self) -> str:
        """The path."""
        return self._version.entry.path

    @property
    def mode(self) -> str:
        """Always ``rb``."""
        return "rb"

    @property
    def entry(self) -> Entry:
        """What is known of this version."""
        return self._version.entry

    @property
    def size(self) -> int:
        """The length in bytes."""
        return self._version.size

    def pread(self, offset: int, size: int) -> bytes:
        """Return size bytes from an offset on, fewer at the end. The position stays."""
        return self._version.pread(offset, size)

    def pread_into(self, offset: int, buffer: WriteableBuffer) -> int:
        """Fill a buffer from an offset on, and return how many bytes there were."""
        return self._version.pread_into(offset, buffer)

    def fileno(self) -> int:
        """Return a descriptor for programs that need one, at the position of this file.

        io.UnsupportedOperation: this host does not have the whole file in its cache. As long as
        the file is open, the cache cannot use its space for others.
        """
        descriptor = self._version.fileno()
        os.lseek(descriptor, self.tell(), os.SEEK_SET)
        return descriptor

    def mmap(self) -> mmap.mmap:
        """Map the cached file into memory, without a copy.

        io.UnsupportedOperation: this host does not have the whole file in its cache. As long as
        the map is there, the cache cannot use the file's space for others.
        """
        with self._version.fresh() as cached:
            return mmap.mmap(cached.fileno(), self.size, access=mmap.ACCESS_READ)

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        """Pickle the version and the position: the copy reads the same bytes, or fails."""
        return reopen, (self._version.client, self._version.entry, self.tell(), type(self))


def reopen(client: Client, entry: Entry, position: int, kind: type[File] = File) -> File:
    """Make a File of what a pickle has of it."""
    file = kind(Version(client, entry))
    file.seek(position)
    return file
