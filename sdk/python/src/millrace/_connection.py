"""One connection to the gateway: a request, its answer, and the next one."""

import json
import os
import select
import socket
import struct
from typing import IO, Any

from ._descriptors import Descriptors
from ._errors import error_of
from ._names import to_wire

_HEADER = struct.Struct("<II")
_FIRST = 32 << 10  # of an answer, which is all of most
_WAITALL = int(socket.MSG_WAITALL)  # which is faster than the member of an enum
# How long a gateway may say nothing while it works. It has deadlines of its own, which are
# shorter, so this is for one that hangs.
_SILENCE = struct.pack("ll", 300, 0)

_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
_decode = json.JSONDecoder().raw_decode


class DescriptorsLostError(Exception):
    """This process may not open as many files as the answer brought."""


def request(op: str, **fields: Any) -> bytes:
    """Encode a request."""
    try:
        body = _encode({"op": op, **fields}).encode()
    except UnicodeEncodeError:  # few names are no UTF-8, so they are looked for only now
        body = _encode({"op": op, **to_wire(fields)}).encode()
    return _HEADER.pack(len(body), 0) + body


def request_one(op: str, field: str, item: dict[str, Any]) -> bytes:
    """Encode a request for one file. One that is named by a path alone costs a third."""
    if len(item) > 1:
        return request(op, **{field: [item]})
    try:
        body = f'{{"op":"{op}","{field}":[{{"path":{_encode(item["path"])}}}]}}'.encode()
    except UnicodeEncodeError:
        return request(op, **{field: [item]})
    return _HEADER.pack(len(body), 0) + body


def without_descriptors(frame: bytes) -> bytes:
    """Return the request that asks for the same in bytes."""
    body = b'{"descriptors":false,' + frame[_HEADER.size + 1 :]
    return _HEADER.pack(len(body), 0) + body


class Connection:
    """A connection. It does one request at a time, and is of no use after an exception."""

    def __init__(self, s: socket.socket) -> None:
        self._socket = s
        self.lock: IO[bytes] | None = None
        """A file lock that is held while this connection writes."""
        try:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _SILENCE)
            s.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, _SILENCE)
            hello = self.call(request("hello", client=f"python {os.getpid()}"))
            if "error" in hello:
                raise error_of(hello["error"], None)
        except BaseException:
            s.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()
        if self.lock:
            self.lock.close()

    def is_open(self) -> bool:
        """Tell whether the gateway is still at the other end, while no answer is due."""
        events = select.poll()
        events.register(self._socket, select.POLLIN)
        return not events.poll(0)

    def wait_for_ever(self) -> None:
        """Let answers take any time."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 0))

    def send(self, frame: bytes | memoryview) -> None:
        """Send a request, whose answer must be received next."""
        self._socket.sendall(frame, socket.MSG_NOSIGNAL)  # not every program ignores SIGPIPE

    def call(self, frame: bytes) -> dict[str, Any]:
        """Send a request and return its answer."""
        self.send(frame)
        return self.receive()

    def change(self, frame: bytes, about: str, body: memoryview | None = None) -> dict[str, Any]:
        """Send a request that writes, and return its answer or raise its error.

        It may take as long as the upload of a file; the gateway fails one that makes no progress.
        """
        self.wait_for_ever()
        if body is not None:
            self.send(_HEADER.pack(len(frame) - _HEADER.size, len(body)) + frame[_HEADER.size :])
        self.send(frame if body is None else body)
        answer = self.receive()
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _SILENCE)
        if "error" in answer:
            raise error_of(answer["error"], about)
        return answer

    def receive(
        self, descriptors: Descriptors | None = None, buffer: memoryview | None = None
    ) -> dict[str, Any]:
        """Return an answer. Without a place for its descriptors, the kernel drops them.

        The bytes of an item that has no descriptor are its ``data``. Those of an answer with
        one item go into buffer instead, if that is given.
        """
        try:
            if descriptors is None:
                first, lost = self._socket.recv(_FIRST), False
            else:
                first, lost = descriptors.receive(self._socket, _FIRST)
            while len(first) < _HEADER.size:
                first += self._some(_HEADER.size)
            size, body = _HEADER.unpack_from(first)
            start = _HEADER.size + size  # of the body
            if len(first) < start:
                first += self._take(start - len(first))
            answer: dict[str, Any] = _decode(first[_HEADER.size : start].decode())[0]
            if body:
                self._body(answer, memoryview(first)[start:], body, buffer)
        except BlockingIOError as e:
            raise TimeoutError(e.errno, "the Millrace gateway does not answer") from None
        if lost:
            raise DescriptorsLostError
        return answer

    def _body(
        self, answer: dict[str, Any], first: memoryview, size: int, buffer: memoryview | None
    ) -> None:
        """Take the body, of which the first bytes are here."""
        if buffer is not None:
            buffer[: len(first)] = first
            self._fill(buffer[len(first) : size])
            return
        for item in answer["items"]:
            if "fd" in item or not (size := item.get("size", 0)):
                continue
            if not first:
                item["data"] = self._take(size)
            elif len(first) >= size:
                item["data"], first = bytes(first[:size]), first[size:]
            else:
                item["data"], first = bytes(first) + self._take(size - len(first)), first[:0]

    def _some(self, size: int) -> bytes:
        """Return the next bytes, as many as are there."""
        data = self._socket.recv(size, _WAITALL)
        if not data:
            raise ConnectionResetError("the Millrace gateway has closed the connection")
        return data

    def _take(self, size: int) -> bytes:
        """Return so many bytes."""
        data = self._some(size)
        if len(data) == size:
            return data
        parts, missing = [data], size - len(data)
        while missing:
            parts.append(self._some(missing))
            missing -= len(parts[-1])
        return b"".join(parts)

    def _fill(self, buffer: memoryview) -> None:
        """Put the next bytes into buffer."""
        while len(buffer):
            n = self._socket.recv_into(buffer, 0, _WAITALL)
            if not n:
                raise ConnectionResetError("the Millrace gateway has closed the connection")
            buffer = buffer[n:]
