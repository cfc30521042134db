"""Loading and saving checkpoints."""

import contextlib
import inspect
import io
import time
from typing import IO, Any

import torch

from .._client import COPY_STEP, Client, Path
from .._discovery import connect
from .._file import File
from .._temporary import temporary_copy

# In seconds. The gateway remembers for one that a file was not cached.
_DESCRIPTOR_TIMEOUT = 3.0
_DESCRIPTOR_POLL = 0.05


def load(path: Path, client: Client | None = None, **options: Any) -> Any:
    """Do what torch.load does.

    With mmap=True, tensors point into the cached file, which is fetched first if necessary. If
    this host's cache cannot provide it, they point into a temporary copy. Before version 2.1,
    torch cannot map files, and the tensors are read into memory.
    """
    if "mmap" not in inspect.signature(torch.serialization.load).parameters:
        options.pop("mmap", None)
    with (client or connect()).open(path) as file:
        if not options.get("mmap"):
            return torch.load(file, **options)
        with _mappable(file) as local:
            return torch.load(local_path(local), **options)


def save(obj: Any, path: Path, client: Client | None = None, **options: Any) -> None:
    """Do what torch.save does. The file is replaced whole, or not at all if saving fails."""
    with (client or connect()).create(path) as file:
        torch.save(obj, file, **options)


def local_path(file: Any) -> str:
    """Return a path by which libraries map an open file into memory: safetensors, torch.load.

    It is good while the file is open; what was mapped stays. io.UnsupportedOperation: this host
    does not have the whole file in its cache.
    """
    return f"/proc/self/fd/{file.fileno()}"


def _mappable(file: File) -> IO[bytes]:
    """Return the file once it has a descriptor, or else a copy of it."""
    if not _has_descriptor(file):
        # Unlike a load job, reading needs no further grant and stays at this version.
        buffer = bytearray(COPY_STEP)
        for offset in range(0, file.size, COPY_STEP):
            file.pread_into(offset, buffer)
    deadline = time.monotonic() + _DESCRIPTOR_TIMEOUT
    while not _has_descriptor(file):
        if time.monotonic() > deadline:
            return temporary_copy(file, file.name)
        time.sleep(_DESCRIPTOR_POLL)
    return file


def _has_descriptor(file: File) -> bool:
    with contextlib.suppress(io.UnsupportedOperation):
        file.fileno()
        return True
    return False
