"""Descriptors that come with an answer, owned so that an interrupt cannot leak them.

A leaked descriptor would keep its file's space in the cache for as long as the program runs.
Python raises KeyboardInterrupt as a call returns, before its result is stored. So each change of
ownership here happens inside one call of a built-in, which consumes a lazy ``map``. ``__del__``
is no alternative: it would swallow the interrupt.
"""

from __future__ import annotations

import io
import os
import socket
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

_MOST = 253  # SCM_MAX_FD of Linux
_ROOM = (socket.CMSG_SPACE(4 * _MOST),)
# As plain integers, which are faster than the members of an enum.
_CLOEXEC, _TRUNCATED = (int(socket.MSG_CMSG_CLOEXEC),), int(socket.MSG_CTRUNC)

_T = TypeVar("_T")


class Descriptors(list[Any]):
    """Holds the result of one recvmsg, or nothing."""

    __slots__ = ()

    def receive(self, source: socket.socket, size: int) -> tuple[bytes, bool]:
        """Return the next bytes, and whether descriptors were lost. Earlier ones are closed."""
        if self:
            self.close()
        self.extend(map(source.recvmsg, (size,), _ROOM, _CLOEXEC))
        data, _, flags, _ = self[0]
        return data, flags & _TRUNCATED != 0

    def numbers(self) -> Sequence[int]:
        """Return the descriptors, which are valid until the next call of another method."""
        ancillary = self and self[0][1]
        return memoryview(ancillary[0][2]).cast("i") if ancillary else ()

    def take(self) -> io.FileIO | None:
        """Hand over the descriptor of an answer about one file, if it has one."""
        owners = map(io.FileIO, self.numbers())
        del self[:]
        return next(owners, None)

    def close(self) -> None:
        """Close those that are left."""
        closing = map(os.close, self.numbers())
        del self[:]
        list(closing)


def with_descriptors(use: Callable[..., _T], *arguments: Any) -> _T:
    """Return use(descriptors, *arguments), and close what it has left in them."""
    descriptors = Descriptors()
    try:
        result = use(descriptors, *arguments)
        descriptors.close()  # in a finally clause, an interrupt could skip it
    except BaseException:
        descriptors.close()
        raise
    return result
