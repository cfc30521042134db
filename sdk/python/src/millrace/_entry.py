"""What a listing tells of a file or directory."""

from typing import Any, NamedTuple

from ._names import from_wire


class Entry(NamedTuple):
    """A file or directory.

    An entry with a ticket stands for one version of a file. Wherever a path is asked for,
    such an entry may stand too: that version is read, or the error is StaleFileError.
    """

    path: str
    type: str
    """``file`` or ``dir``"""
    size: int
    mtime_ns: int | None
    """nanoseconds since 1970; None where the under-store knows no time"""
    version: str | None
    """the under-store's name for the version of a file, such as an ETag"""
    ticket: str | None = None
    id: str | None = None
    """the cache's name for the version, there with a ticket"""
    cached: int | None = None
    """bytes in the cluster's caches, where that was asked for"""

    @property
    def name(self) -> str:
        """The last part of the path."""
        return self.path.rpartition("/")[2]

    @property
    def mtime(self) -> float | None:
        """Seconds since 1970."""
        return None if self.mtime_ns is None else self.mtime_ns / 1e9

    def is_dir(self) -> bool:
        """Tell whether this is a directory."""
        return self.type == "dir"

    def is_file(self) -> bool:
        """Tell whether this is a file."""
        return self.type == "file"


def entry_of(answer: dict[str, Any]) -> Entry:
    """Make an entry of its JSON."""
    get = answer.get
    return Entry(
        from_wire(answer["path"]),
        answer["type"],
        answer["size"],
        get("mtime"),
        get("version"),
        get("ticket"),
        get("id"),
        get("cached"),
    )
