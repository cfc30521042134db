"""The connections of a process to one gateway."""

import contextlib
import errno
import random
import time
from collections.abc import Sequence
from typing import Any

from . import _address, _fork
from ._connection import Connection, DescriptorsLostError, without_descriptors
from ._descriptors import Descriptors
from ._errors import error_of

type Answer = tuple[dict[str, Any], Sequence[int]]

_MOST_IDLE = 16
_FIRST_PAUSE = 0.01
_LONGEST_PAUSE = 0.5


class Pool:
    """Gives each request a connection of its own, and a new one when the gateway was restarted.

    A request that reads refers to no earlier one, so it may be sent again on another connection.
    Nothing here needs a lock: lists are taken from and added to in one step.
    """

    def __init__(self, path: str | None, patience: float) -> None:
        self.path = path
        self.patience = patience
        self._idle: list[Connection] = []
        _fork.follow(self)

    def forked(self) -> None:
        """Forget the parent's connections. To close them here does nothing to the parent."""
        self.close()

    def close(self) -> None:
        """Close the connections that are not in use."""
        with contextlib.suppress(IndexError):  # another thread may take the last one
            while True:
                self._idle.pop().close()

    def check(self) -> None:
        """Fail at once if there is no gateway."""
        if not self._idle:
            self._idle.append(self._connect())

    def dial(self) -> Connection:
        """Make a connection that is in no pool."""
        return Connection(_address.dial(self.path))

    def _connect(self) -> Connection:
        """Make a connection for a request. A subclass may start the gateway for it."""
        return self.dial()

    def call(
        self,
        frame: bytes,
        descriptors: Descriptors | None = None,
        buffer: memoryview | None = None,
        about: str | None = None,
    ) -> Answer:
        """Return the answer to a request and its descriptors; see Connection.receive.

        While there is no gateway, retry until the timeout of the pool.
        """
        pauses = None
        while True:
            try:
                return _checked(
                    self._received(self._asked(frame), frame, descriptors, buffer), about
                )
            except _LostError as e:
                reason = e.reason
            if pauses is None:  # the gateway may only have closed an idle connection
                pauses = _Pauses(self.patience)
            else:
                pauses.wait(reason)

    def take(self, path: str) -> Connection:
        """Return a connection whose gateway is there, for changes, which are never repeated."""
        pauses = _Pauses(self.patience)
        while True:
            try:
                try:
                    connection = self._idle.pop()
                except IndexError:
                    return self._connect()
                if connection.is_open():
                    return connection
                connection.close()
            except OSError as e:
                if not isinstance(e, ConnectionError) and e.errno != errno.EBUSY:
                    raise
                pauses.wait(e)

    def give(self, connection: Connection) -> None:
        """Take back a connection on which no answer is due and no file is being written."""
        if len(self._idle) < _MOST_IDLE:
            self._idle.append(connection)
        else:
            connection.close()

    def change(self, frame: bytes, about: str) -> dict[str, Any]:
        """Return the answer to a request that is sent only once."""
        connection = self.take(about)
        try:
            answer = connection.change(frame, about)
        except BaseException:
            connection.close()
            raise
        self.give(connection)
        return answer

    def ask(self, frame: bytes) -> Connection | None:
        """Send a request, so that the gateway works while the caller does something else."""
        try:
            return self._asked(frame)
        except _LostError:
            return None

    def answer(self, asked: Connection | None, frame: bytes, descriptors: Descriptors) -> Answer:
        """Return the answer to what ask has sent."""
        if asked is not None:
            try:
                return _checked(self._received(asked, frame, descriptors, None), None)
            except _LostError:
                pass
        return self.call(frame, descriptors)

    def _asked(self, frame: bytes) -> Connection:
        try:
            try:
                connection = self._idle.pop()
            except IndexError:
                connection = self._connect()
            try:
                connection.send(frame)
            except BaseException:
                connection.close()
                raise
        except OSError as e:
            self._raise_if_lost(e)
            raise
        return connection

    def _received(
        self,
        connection: Connection,
        frame: bytes,
        descriptors: Descriptors | None,
        buffer: memoryview | None,
    ) -> Answer:
        try:
            try:
                answer = connection.receive(descriptors, buffer)
            except DescriptorsLostError:
                connection.send(without_descriptors(frame))
                answer = connection.receive(descriptors, buffer)
        except BaseException as e:
            connection.close()
            if isinstance(e, OSError):
                self._raise_if_lost(e)
            raise
        self.give(connection)
        return answer, descriptors.numbers() if descriptors else ()

    def _raise_if_lost(self, e: OSError) -> None:
        """Raise _LostError if the error of a connection means that another one may do better."""
        if isinstance(e, (ConnectionError, FileNotFoundError)):
            self.close()  # the others end at the same gateway
        elif e.errno != errno.EBUSY:  # more connections than the gateway takes
            return
        raise _LostError(e) from e


class _Pauses:
    """The growing pauses between attempts to reach a gateway."""

    def __init__(self, patience: float) -> None:
        self._until, self._pause = time.monotonic() + patience, _FIRST_PAUSE

    def wait(self, reason: OSError) -> None:
        """Pause, or raise the reason if the time is up."""
        left = self._until - time.monotonic()
        if left <= 0:
            raise reason
        time.sleep(min(self._pause * random.uniform(0.5, 1), left))
        self._pause = min(2 * self._pause, _LONGEST_PAUSE)


class _LostError(Exception):
    """A gateway that is gone, perhaps for a moment."""

    def __init__(self, reason: OSError) -> None:
        self.reason = reason


def _checked(answer: Answer, about: str | None) -> Answer:
    if "error" in answer[0]:
        raise error_of(answer[0]["error"], about)
    return answer
