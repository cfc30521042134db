"""The epoch of a dataset whose copies are read by the workers of a DataLoader.

A loader tells the original dataset nothing of its passes, and tells persistent workers nothing of
set_epoch. So they share a record. The first worker of a pass fixes its start for the others, and
the last one to finish advances the epoch.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from .plan import Position

_KEPT = 8  # passes, some of which are abandoned


class Reader(NamedTuple):
    """A worker in a pass. Without workers, the main process is worker 0 of 1."""

    key: tuple[int, int]
    """the same for all workers of a pass; a later pass may have it again"""
    worker: int
    workers: int


@dataclass
class Pass:
    """One loop over the dataset."""

    start: Position
    generation: int
    joined: set[int] = field(default_factory=set)
    finished: dict[int, bool] = field(default_factory=dict)  # by worker: whether it had samples


@dataclass
class Passes:
    """The shared record."""

    start: Position
    """of the next pass"""
    generation: int = 0
    """counts the calls of move_to; passes that began before the last one advance nothing"""
    attempts: int = 0
    """the passes that began at start"""
    recent: dict[tuple[int, int], Pass] = field(default_factory=dict)

    def move_to(self, start: Position) -> None:
        """Set the start of the next pass."""
        self.start, self.attempts = start, 0
        self.generation += 1

    def advance(self, start: Position) -> None:
        """Go on to a later epoch."""
        if start.epoch > self.start.epoch:
            self.start, self.attempts = start, 0

    def is_first(self, reader: Reader) -> bool:
        """Tell whether the reader would begin a new pass."""
        return reader.key not in self.recent or reader.worker in self.recent[reader.key].joined

    def join(self, reader: Reader) -> Pass:
        """Add a reader to its pass."""
        if self.is_first(reader):
            self.recent = dict(list(self.recent.items())[1 - _KEPT :])
            self.recent[reader.key] = Pass(self.start, self.generation)
            self.attempts += 1
        self.recent[reader.key].joined.add(reader.worker)
        return self.recent[reader.key]

    def finish(self, reader: Reader, had_samples: bool, following: Position) -> bool:
        """Record the end of a reader's share. Return False if the whole pass had no sample."""
        current = self.recent.get(reader.key)
        if current is None:
            return True
        current.finished[reader.worker] = had_samples
        if len(current.finished) < reader.workers:
            return True
        if current.generation == self.generation:
            self.advance(following)
        return any(current.finished.values())
