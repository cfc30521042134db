"""What a child process must forget after a fork.

Connections would be shared with the parent, and answers would reach the wrong one.
"""

import os
import weakref
from typing import Protocol


class Forked(Protocol):
    """Something that holds what belongs to one process."""

    def forked(self) -> None:
        """Forget it: this is the child."""


_all: weakref.WeakSet[Forked] = weakref.WeakSet()


def follow(holder: Forked) -> None:
    """Have forked called in every child process, before anything else runs there."""
    _all.add(holder)


def _in_child() -> None:
    for holder in list(_all):
        holder.forked()


os.register_at_fork(after_in_child=_in_child)
