"""The samples of a shard, by the conventions of webdataset."""

import contextlib
import re
import tarfile
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import IO, Any, NamedTuple, cast

from .. import tar
from .._client import Client
from .._file import File
from .._temporary import temporary_copy

_METADATA = re.compile(r"__[^/]*__(/|$)")

_Part = tuple[str, str, tar.Member]
"""A member, after its key and its extension."""


class Location(NamedTuple):
    """Where the bytes of a sample are."""

    parts: list[_Part]
    unpacked: IO[bytes] | None
    """the file that the offsets refer to, if the shard is compressed"""


class Sample(dict[str, Any]):
    """A sample whose extensions are listed in lower case, and also found in capitals."""

    def _key(self, key: Any) -> Any:
        return key if super().__contains__(key) or not isinstance(key, str) else key.lower()

    def __contains__(self, key: object) -> bool:
        return super().__contains__(self._key(key))

    def __getitem__(self, key: str) -> Any:
        return super().__getitem__(self._key(key))

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(self._key(key) if key in self else key, value)

    def __delitem__(self, key: str) -> None:
        super().__delitem__(self._key(key))

    def get(self, key: str, default: Any = None) -> Any:
        return super().get(self._key(key), default)

    def pop(self, key: str, *default: Any) -> Any:
        return super().pop(self._key(key), *default)


@contextlib.contextmanager
def index(client: Client, shard: str, all_members: bool = False) -> Iterator[list[Location]]:
    """Locate a shard's samples. With all_members, metadata counts as samples too."""
    with contextlib.ExitStack() as stack:
        with client.open(shard) as file:
            unpacked = _unpack(file)
            source = stack.enter_context(unpacked) if unpacked else file
            parts = [_split(member) for member in tar.scan(file.entry, source)]
        groups = groupby(parts if all_members else _without_metadata(parts), itemgetter(0))
        yield [Location(list(group), unpacked) for _, group in groups]


def _unpack(file: File) -> IO[bytes] | None:
    """Decompress a shard into a temporary file, unless it is not compressed."""
    try:
        with tarfile.open(fileobj=file) as archive:
            stream = cast("IO[bytes]", archive.fileobj)
            return None if stream is file else temporary_copy(stream, file.name)
    except Exception as e:  # each decompressor has errors of its own
        if isinstance(e, OSError) and e.errno:
            raise
        raise ValueError(
            f"{file.name}: want an intact tar file, plain or compressed with gzip, bzip2 or xz: {e}"
        ) from e


def _without_metadata(parts: list[_Part]) -> list[_Part]:
    # The key of a hidden file, such as macOS's ._NAME, is only its directory.
    parts = [p for p in parts if p[0][-1:] not in ("", "/") and not _METADATA.match(p[2].name)]
    # A file without an extension, such as README, is no sample, unless the shard is made of such.
    keys = {key for key, extension, _ in parts if extension}
    return parts if not keys and len(parts) > 1 else [p for p in parts if p[0] in keys]


def read(client: Client, locations: Sequence[Location]) -> Iterator[dict[str, Any]]:
    """Read samples; those of uncompressed shards by one request."""
    in_cache = (m for parts, unpacked in locations if not unpacked for _, _, m in parts)
    data = iter(client.read_parts((m.file, m.offset, m.size) for m in in_cache))
    for parts, unpacked in locations:
        sample: dict[str, Any] = {"__key__": parts[0][0]}
        for _, extension, member in parts:
            if unpacked:
                unpacked.seek(member.offset)
            sample[extension] = unpacked.read(member.size) if unpacked else next(data)
        yield sample if "".join(sample).islower() else _lower_case(sample)


def _lower_case(sample: dict[str, Any]) -> dict[str, Any]:
    """Put the extensions in lower case, unless two of them differ only in case."""
    lower = Sample((extension.lower(), data) for extension, data in sample.items())
    return lower if len(lower) == len(sample) else sample


def _split(member: tar.Member) -> _Part:
    """Split the name of a member at the first dot after the last slash."""
    directory, slash, base = member.name.rpartition("/")
    stem, _, extension = base.partition(".")
    return directory + slash + stem, extension, member
