"""What becomes of files that are written and never closed.

They are committed, as those of the built-in ``open`` are stored. A program that ends with an
exception commits none, and one for which such a commit has failed does not exit 0.
"""

import atexit
import contextlib
import gc
import os
import sys
import weakref
from typing import Any

# Connections and wrapped files are held here, since a garbage cycle is finalized in any order.
_files: dict[object, weakref.ref[Any]] = {}
_wrapped: dict[object, Any] = {}
_lost: list[str] = []
_MOST_WRAPPERS = 4  # around one file


def follow(file: Any, connection: object) -> None:
    """Have a file ended at the exit, unless its connection is forgotten before."""
    _files[connection] = weakref.ref(file)


def hold(file: Any, connection: object) -> None:
    """Keep a file from being garbage."""
    _wrapped[connection] = file


def forget(connection: object) -> None:
    """Note that a file is committed or discarded."""
    _files.pop(connection, None)
    _wrapped.pop(connection, None)


def finish(file: Any, path: str) -> None:
    """Commit a file that nobody can close any more."""
    try:
        with file:
            file.flush()
    except (OSError, ValueError) as e:
        _report(path, e)


def _report(path: str, why: object) -> None:
    _lost.append(path)
    print(f"millrace: {path} was never closed, and could not be stored: {why}", file=sys.stderr)


def _close_wrappers(file: Any, depth: int) -> None:
    """Close what would write its last bytes to a file when it is garbage, the outermost first."""
    holders = gc.get_referrers(file)
    holders += gc.get_referrers(*(h for h in holders if isinstance(h, dict)))
    for holder in holders:
        kind = type(holder)
        if depth and hasattr(kind, "__del__") and hasattr(kind, "write") and holder is not file:
            _close_wrappers(holder, depth - 1)
            if not getattr(holder, "closed", False):
                holder.close()


@atexit.register
def _at_exit() -> None:
    for file in [ref() for ref in _files.values()]:
        if file is None or not file.awaits_close:
            continue
        if hasattr(sys, "last_exc"):
            file.discard()
            print(f"millrace: {file.path} is discarded: it was never closed", file=sys.stderr)
            continue
        try:
            with file:
                _close_wrappers(file, _MOST_WRAPPERS)
        except (OSError, ValueError) as e:
            _report(file.path, e)
    if _lost:  # an exception here would leave the status as it is
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        os._exit(1)


os.register_at_fork(after_in_child=_lost.clear)
