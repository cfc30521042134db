"""Changes that an under-store with write=back does not have yet."""

import datetime
from collections.abc import Sequence
from typing import Any, Literal, NamedTuple

from ._names import from_wire


class PendingChange(NamedTuple):
    """A change that waits for its upload, or a conflict."""

    path: str
    state: Literal["waiting", "open", "uploading", "held", "refused", "conflict"]
    is_dir: bool
    delete: bool
    """the object is to be removed"""
    size: int
    since: datetime.datetime
    reason: str
    """for people; may be empty"""
    saved_as: str | None
    """where our version is after a conflict"""


class FlushError(OSError):
    """Changes were refused, or somebody else has written their objects. ``errno`` is EIO."""

    failed: Sequence[PendingChange] = ()
    """The first 100 of them."""


def change_of(answer: dict[str, Any]) -> PendingChange:
    """Make a change of its JSON."""

    def name(key: str) -> str:
        raw = answer.get(f"{key}_base64")
        return from_wire({"b64": raw} if raw else answer.get(key, ""))

    seconds, _, fraction = answer["since"].removesuffix("Z").partition(".")
    return PendingChange(
        name("path"),
        answer["state"],
        answer["dir"],
        answer["delete"],
        answer["size"],
        datetime.datetime.fromisoformat(f"{seconds}.{fraction:0<6.6}+00:00"),
        answer.get("reason", ""),
        name("saved_as") or None,
    )
