"""Reading many files, or parts of them, in as few requests as can be."""

import errno
import functools
import io
import os
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from ._connection import Connection, request, request_one
from ._descriptors import Descriptors
from ._entry import Entry, entry_of
from ._errors import error_of
from ._pool import Pool

type Item = dict[str, Any]
"""``path`` as str, ``ticket``, ``offset`` and ``length``, as the protocol has them."""

# How many items one request has, and how many requests are under way: enough for the gateway
# to fetch many files at once, and few enough for the first answer to come soon.
_BATCH = 32
_AT_ONCE = 2


@functools.cache
def _keep_memory() -> None:
    """Have glibc keep what a batch took, for the next one.

    By default it returns freed memory to the kernel, and taking pages anew costs more than
    reading files into them. To free something large once raises the threshold for that.
    """
    bytes(30 << 20)


def read_item(pool: Pool, item: Item) -> bytes:
    """Return the bytes of one item."""
    _keep_memory()
    descriptors = Descriptors()
    try:
        answer, numbers = pool.call(request_one("read", "items", item), descriptors)
        data = _data(pool, item, answer["items"][0], numbers, True)
        descriptors.close()
    except BaseException:
        descriptors.close()
        raise
    assert isinstance(data, bytes)
    return data


def read_items(pool: Pool, items: Sequence[Item], raising: bool) -> list[Any]:
    """Return the bytes of each item, in that order, or its exception unless raising.

    While the files of one answer are read, the gateway is busy with the next ones.
    """
    _keep_memory()
    descriptors = Descriptors()
    out: list[Any] = [None] * len(items)
    todo = [(i, items[i : i + _BATCH]) for i in range(0, len(items), _BATCH)][::-1]
    asked: deque[tuple[int, Sequence[Item], bytes, Connection | None]] = deque()
    try:
        while todo or asked:
            while todo and len(asked) < _AT_ONCE:
                start, batch = todo.pop()
                frame = request("read", items=batch)
                asked.append((start, batch, frame, pool.ask(frame)))
            start, batch, frame, connection = asked.popleft()
            answer, numbers = pool.answer(connection, frame, descriptors)
            parts = answer["items"]
            if len(parts) < len(batch):  # no more fitted into the answer
                todo.append((start + len(parts), batch[len(parts) :]))
            for i, part in enumerate(parts):
                out[start + i] = _data(pool, batch[i], part, numbers, raising)
            descriptors.close()
    except BaseException:
        descriptors.close()
        for *_, connection in asked:
            if connection is not None:
                connection.close()
        raise
    return out


def _data(
    pool: Pool, item: Item, part: Item, descriptors: Sequence[int], raising: bool
) -> bytes | Exception:
    """Return the bytes that an answer has of an item, or names a descriptor for."""
    if "fd" in part:
        size: int = part["size"]
        data = pread(descriptors[part["fd"]], size, item.get("offset", 0))
        return data if len(data) == size else _read_anew(pool, item)
    if "error" in part:
        error = error_of(part["error"], item["path"])
        if raising:
            raise error
        return error
    data = part.get("data", b"")
    wanted = _wanted(item, part["length"])
    return data if len(data) == wanted else _read_on(pool, item, part, data, wanted)


def open_item(pool: Pool, item: Item) -> tuple[Entry, io.FileIO | None]:
    """Return what an item names, and the cached file if this host has all of it."""
    found, cached = _ask_one(pool, request_one("open", "files", item), None)
    if "error" in found:
        raise error_of(found["error"], item["path"])
    return entry_of(found["entry"]), cached


def _ask_one(pool: Pool, frame: bytes, buffer: memoryview | None) -> tuple[Item, io.FileIO | None]:
    """Return the only item of an answer, and its cached file."""
    descriptors = Descriptors()
    try:
        answer, _ = pool.call(frame, descriptors, buffer)
        return answer["items"][0], descriptors.take()
    except BaseException:
        descriptors.close()
        raise


def read_into(
    pool: Pool,
    item: Item,
    buffer: memoryview,
    keep: Callable[[io.FileIO], None] | None = None,
) -> None:
    """Fill buffer from item's path, ticket and offset on, where the file has as many bytes.

    If this host has the file whole by now, keep is given its descriptor.
    """
    done, options = 0, {} if keep else {"descriptors": False}
    while done < len(buffer):
        offset, rest = item["offset"] + done, buffer[done:]
        frame = request("read", items=[{**item, "offset": offset, "length": len(rest)}], **options)
        part, cached = _ask_one(pool, frame, rest)
        if "error" in part:
            raise error_of(part["error"], item["path"])
        n: int = part["size"]
        if cached:
            n = pread_into(cached.fileno(), rest[:n], offset)
            if n and keep:
                keep(cached)
            else:  # the disk fails: others have the bytes
                cached.close()
                options = {"descriptors": False}
                continue
        if not n:
            raise OSError(errno.EIO, f"no bytes came from offset {offset} on", item["path"])
        done += n


def pread_into(descriptor: int, buffer: memoryview, offset: int) -> int:
    """Fill buffer from a descriptor. The read is short if that was recalled, or the disk fails."""
    done = 0
    while done < len(buffer):
        try:
            n = os.preadv(descriptor, [buffer[done:] if done else buffer], offset + done)
        except OSError:
            break
        if not n:
            break
        done += n
    return done


def pread(descriptor: int, size: int, offset: int) -> bytes:
    """Return so many bytes of a descriptor, or fewer if its disk fails."""
    try:
        data = os.pread(descriptor, size, offset)
        while 0 < len(data) < size and (
            more := os.pread(descriptor, size - len(data), offset + len(data))
        ):
            data += more  # Linux reads 2 GiB at a time
    except OSError:
        return b""
    return data


def _wanted(item: Item, length: int) -> int:
    """Return how many bytes an item has of a file of that length."""
    there = max(length - item.get("offset", 0), 0)
    return min(there, item.get("length", there))


def _read_on(pool: Pool, item: Item, part: Item, data: bytes, wanted: int) -> bytes:
    """Return all of an item of which an answer had only the first bytes."""
    buffer = bytearray(wanted)
    buffer[: len(data)] = data
    ticket = item.get("ticket") or part["ticket"]
    rest = {"path": item["path"], "ticket": ticket, "offset": item.get("offset", 0) + len(data)}
    read_into(pool, rest, memoryview(buffer)[len(data) :])
    return bytes(buffer)


def _read_anew(pool: Pool, item: Item) -> bytes:
    """Read an item whose descriptor does not give its bytes."""
    answer, _ = pool.call(request("read", items=[item], descriptors=False))
    part = answer["items"][0]
    if "error" in part:
        raise error_of(part["error"], item["path"])
    data = part.get("data", b"")
    wanted = _wanted(item, part["length"])
    return data if len(data) == wanted else _read_on(pool, item, part, data, wanted)
