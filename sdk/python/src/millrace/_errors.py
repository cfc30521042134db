"""What an error of the gateway is in Python."""

import errno
from typing import Any


class StaleFileError(OSError):
    """The version of the file that was asked for is gone: it was replaced or removed.

    Open the file again to read the one that is there now. ``errno`` is ESTALE.
    """


# By kind of the protocol. OSError itself makes FileNotFoundError of ENOENT, and so on.
_ERRNO = {
    "not_found": errno.ENOENT,
    "exists": errno.EEXIST,
    "is_dir": errno.EISDIR,
    "not_dir": errno.ENOTDIR,
    "not_empty": errno.ENOTEMPTY,
    "unsupported": errno.EOPNOTSUPP,
    "permission": errno.EACCES,
    "read_only": errno.EROFS,
    "throttled": errno.EBUSY,
    "timeout": errno.ETIMEDOUT,
    "busy": errno.EBUSY,
    "cross_store": errno.EXDEV,
    "no_space": errno.ENOSPC,
}


def error_of(answer: dict[str, Any], path: str | None) -> Exception:
    """Make the exception for ``{"kind": ..., "message": ...}`` about a path, if any."""
    kind, message = answer.get("kind", "internal"), answer.get("message", "")
    about = () if path is None else (path,)
    if kind == "invalid":
        return ValueError(message)
    if kind == "stale":
        return StaleFileError(errno.ESTALE, message, *about)
    if kind == "unavailable":
        return ConnectionError(errno.EHOSTUNREACH, message, *about)
    return OSError(_ERRNO.get(kind, errno.EIO), message, *about)
