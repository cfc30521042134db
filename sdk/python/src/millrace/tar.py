"""Members of tar files, read without the rest of the file.

>>> members = millrace.tar.members(client, "/train/000.tar")
>>> images = client.read_parts((m.file, m.offset, m.size) for m in members)
"""

import tarfile
from collections.abc import Iterator
from typing import IO, TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from ._client import Client, Path
    from ._entry import Entry


class Member(NamedTuple):
    """A regular file in a tar file."""

    name: str
    file: Entry
    """the version of the tar file that has it"""
    offset: int
    size: int


def members(client: Client, path: Path) -> list[Member]:
    """List the regular files in a tar file that is not compressed, in its order.

    Only the headers are read. ValueError: this is no such tar file, or it is damaged.
    """
    with client.open(path) as file:
        return list(scan(file.entry, file))


def tarfile_of(file: object) -> tarfile.TarFile:
    """Open a tar file whose members can be read by their offsets."""
    name = getattr(file, "name", "the file")
    try:
        return tarfile.open(fileobj=file, mode="r:")  # type: ignore[call-overload, no-any-return]
    except tarfile.ReadError as e:
        raise ValueError(
            f"{name}: {e}; members can be read only of a tar file that is not compressed"
        ) from e


def scan(entry: Entry, file: IO[bytes]) -> Iterator[Member]:
    """Yield the regular files of an open tar file that is not compressed."""
    file.seek(0)
    tar = tarfile_of(file)
    try:
        yield from _members(entry, tar)
        # tarfile takes a damaged header for the end of the archive.
        file.seek(tar.offset)
        if any(file.read(tarfile.BLOCKSIZE)):
            raise tarfile.ReadError(f"invalid header at offset {tar.offset}")
    except tarfile.ReadError as e:
        raise ValueError(f"{entry.path}: {e}; the tar file is damaged, so replace it") from e


def _members(entry: Entry, tar: tarfile.TarFile) -> Iterator[Member]:
    for m in tar:
        if m.issparse():
            raise ValueError(f"{entry.path}: its member {m.name} is sparse, and has no one place")
        if m.isreg():
            yield Member(m.name, entry, m.offset_data, m.size)
        tar.members = []  # type: ignore[attr-defined] # it would keep all
