"""Which samples each worker of each rank reads in an epoch.

An epoch is divided first among the workers and then among the ranks, so workers with the same
number get equally many samples on all ranks. Therefore ranks get equally many batches of any size,
one rank's position is that of all, and a worker can divide what is left among another number of
ranks without knowing the positions of other workers, which StatefulDataLoader does not tell it.
"""

import sys
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from .._order import share_size

UNCOUNTED = sys.maxsize
"""The stop of a span that takes all samples, however many there are."""


@dataclass(frozen=True)
class Span[T]:
    """A range of the samples of a source."""

    source: T
    start: int
    stop: int

    def __len__(self) -> int:
        return self.stop - self.start


Window = Span[list[Span[str]]]
"""A range of the samples of a few shards, after they were shuffled together."""


class Position(NamedTuple):
    """How far a worker is in an epoch."""

    epoch: int
    split: Literal["samples", "shards", "legacy"]
    """what was divided as the epoch began; legacy is shards, with metadata counted as samples"""
    samples: int = 0
    """read since the world size last changed"""
    earlier: tuple[tuple[int, int], ...] = ()
    """the earlier world sizes of this epoch, each with the samples that were read under it"""
    workers: int = 1

    @property
    def begun(self) -> bool:
        """Whether a sample has been read."""
        return bool(self.samples or any(samples for _, samples in self.earlier))


@dataclass(frozen=True)
class Plan:
    """The division of an epoch among the workers that have one number."""

    shards: list[str]
    """in the epoch's order"""
    count: Callable[[], Mapping[str, int]]
    """returns the number of samples in each shard, which is slow"""
    worker: int
    mix: int
    drop_last: bool

    def shares(self, position: Position, world: int) -> list[list[Window]]:
        """Return the share of each rank, including what was read of it under this world size."""
        worlds = [*(size for size, _ in position.earlier), world]
        shares = [self._windows(share) for share in self._first_shares(position, worlds[0])]
        for (_, done), size in zip(position.earlier, worlds[1:], strict=True):
            left = [window for share in shares for window in _cut(share, [done, UNCOUNTED])[1]]
            each = share_size(sum(map(len, left)), size, self.drop_last)
            shares = _cut(_padded(left, size), [each] * size)
        return shares

    def _first_shares(self, position: Position, world: int) -> list[list[Span[str]]]:
        counts = self.count() if position.split == "samples" or position.earlier else {}
        shards = [Span(path, 0, counts.get(path, UNCOUNTED)) for path in self.shards]
        worker, workers = self.worker, position.workers
        if position.split != "samples":
            return [shards[rank * workers + worker :: world * workers] for rank in range(world)]
        per_rank = share_size(sum(map(len, shards)), world, self.drop_last)
        sizes = [len(range(w, per_rank, workers)) for w in range(workers)]
        ours = _cut(_padded(shards, world), [size * world for size in sizes])[worker]
        return _cut(ours, [sizes[worker]] * world)

    def _windows(self, shards: list[Span[str]]) -> list[Window]:
        groups = (shards[i : i + self.mix] for i in range(0, len(shards), self.mix))
        return [Span(group, 0, min(sum(map(len, group)), UNCOUNTED)) for group in groups]


def _padded[T](spans: list[Span[T]], samples: int) -> list[Span[T]]:
    """Repeat the spans, so that at least so many samples follow their end."""
    return spans * (2 + samples // max(sum(map(len, spans)), 1))


def _cut[T](spans: list[Span[T]], sizes: list[int]) -> list[list[Span[T]]]:
    """Cut consecutive parts with these numbers of samples, as far as the spans reach."""
    left = deque(span for span in spans if len(span))
    parts: list[list[Span[T]]] = [[] for _ in sizes]
    for part, size in zip(parts, sizes, strict=True):
        while size and left:
            span = left.popleft()
            if len(span) > size:
                left.appendleft(replace(span, start=span.start + size))
                span = replace(span, stop=span.start + size)
            part.append(span)
            size -= len(span)
    return parts
