"""Descriptors that come with an answer, owned so that an interrupt cannot leak them.

A leaked descriptor would keep its file's space in the cache for as long as the program runs.
Python raises KeyboardInterrupt as a call returns, before its result is stored. So each change of
ownership here happens inside one call of a built-in, if need be by a lazy ``map``. ``__del__``
is no alternative: it would swallow the interrupt.
"""

import io
import os
import socket
import struct
from collections.abc import Sequence
from typing import Any

_MOST = 253  # SCM_MAX_FD of Linux
_ROOM = (socket.CMSG_SPACE(4 * _MOST),)
# As plain integers, which are faster than the members of an enum.
_CLOEXEC, _TRUNCATED = (int(socket.MSG_CMSG_CLOEXEC),), int(socket.MSG_CTRUNC)
_unpack_one = struct.Struct("i").unpack


class Descriptors(list[Any]):
    """Holds the result of one recvmsg, or nothing.

    Its user calls close at the end of a ``try`` block, and again in ``except BaseException``: an
    interrupt could skip the only call of a ``finally`` clause.
    """

    __slots__ = ()

    def receive(self, source: socket.socket, size: int) -> tuple[bytes, bool]:
        """Return the next bytes, and whether descriptors were lost. Earlier ones are closed."""
        if self:
            self.close()
        self.extend(map(source.recvmsg, (size,), _ROOM, _CLOEXEC, strict=False))
        data, _, flags, _ = self[0]
        return data, flags & _TRUNCATED != 0

    def numbers(self) -> Sequence[int]:
        """Return the descriptors, which are valid until the next call of another method."""
        if not self or not (ancillary := self[0][1]):
            return ()
        packed = ancillary[0][2]
        return _unpack_one(packed) if len(packed) == 4 else memoryview(packed).cast("i")

    def take(self) -> io.FileIO | None:
        """Hand over the descriptor of an answer about one file, if it has one."""
        numbers = self.numbers()
        del self[:]
        return io.FileIO(numbers[0]) if numbers else None

    def close(self) -> None:
        """Close those that are left."""
        numbers = self.numbers()
        if len(numbers) == 1:  # the usual case, which is faster so
            del self[:]
            os.close(numbers[0])
        else:
            closing = map(os.close, numbers)
            del self[:]
            list(closing)
