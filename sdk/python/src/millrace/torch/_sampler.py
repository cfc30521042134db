"""The sampler of a FileDataset."""

import itertools
import operator
import sys
import traceback
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from torch.utils.data import DataLoader, Sampler, Subset

from .. import _order
from ._files import FileDataset
from ._ranks import rank_and_world


@dataclass
class _Start:
    """Where passes over an epoch begin."""

    epoch: int
    batches: int = 0
    samples: int = 0  # of all ranks together
    missing: list[bool] | None = None  # for spread: of the whole order, or of this rank's share
    passes: int = 0  # that began here


@dataclass
class _Pass:
    start: _Start
    batches: int = 0  # yielded since the start
    handed: int = 0  # requests for a batch on behalf of the training loop, also after the last one


class _Requests(Iterator[list[int]]):
    """Counts how many batches of a pass the training loop has got.

    A DataLoader with workers first takes some batches in advance, in its _reset. Then it asks for
    one more with each that it hands out.
    """

    def __init__(self, current: _Pass, batches: Iterator[list[int]]) -> None:
        self._current, self._batches = current, batches

    def __next__(self) -> list[int]:
        callers = itertools.islice(traceback.walk_stack(sys._getframe()), 8)
        self._current.handed += not any(
            (f.f_globals.get("__name__"), f.f_code.co_name) == (DataLoader.__module__, "_reset")
            for f, _ in callers
        )
        return next(self._batches)


class EpochSampler(Sampler[list[int]]):
    """Batches of indices into a FileDataset or a Subset of one: each file once per epoch.

    The order depends on seed and epoch. Ranks, by default those of torch.distributed, get equal
    shares of it: the first files are repeated to fill them, or with drop_last the files that fill
    no batch on every rank are left out. Files are prefetched ``ahead`` samples before their turn.

    spread is for datasets larger than the cache: files that are not cached when the epoch begins
    are spaced evenly, so that they are fetched while others are read. Several ranks that shuffle
    leave that to the shuffle, because they must agree on the order.
    """

    def __init__(
        self,
        dataset: FileDataset | Subset[Any],
        batch_size: int,
        *,
        seed: int = 0,
        shuffle: bool = True,
        spread: bool = False,
        drop_last: bool = False,
        ahead: int = 256,
        rank: int | None = None,
        world: int | None = None,
    ) -> None:
        self.dataset, self.seed = dataset, _order.plain(seed)
        self.batch_size = _order.positive("batch_size", batch_size)
        self.shuffle, self.spread, self.drop_last, self.ahead = shuffle, spread, drop_last, ahead
        self.rank, self.world = rank_and_world(rank, world)
        self._move_to(_Start(0))

    def __len__(self) -> int:
        """Return the number of batches in a whole epoch."""
        return self._batches_after(0)

    @property
    def epoch(self) -> int:
        """The epoch of the next pass."""
        return self._start.epoch

    @epoch.setter
    def epoch(self, epoch: int) -> None:
        self.set_epoch(epoch)

    @property
    def first_batch(self) -> int:
        """How many batches of its epoch precede the next pass: 0 unless a state was loaded."""
        return self._start.batches

    def set_epoch(self, epoch: int) -> None:
        """Choose the epoch of the next pass. A loaded position in that epoch is kept."""
        resumed = epoch == self.epoch and self._start.samples
        self._move_to(self._start if resumed else _Start(_order.plain(epoch)))

    def _move_to(self, start: _Start) -> None:
        self._start, self._latest = start, _Pass(start)

    def __iter__(self) -> Iterator[list[int]]:
        if not len(self):
            raise ValueError(
                f"the epoch has no batch: {len(self.dataset)} files, batch_size {self.batch_size}, "
                f"{self.world} ranks, drop_last {self.drop_last}; check these and the path"
            )
        # A loop that takes exactly len(loader) batches never runs the generator to its end.
        if 0 < self._latest.batches == self._batches_after(self._latest.start.samples):
            self._complete(self._latest)
        self._latest = _Pass(self._start)
        return _Requests(self._latest, self._batches(self._latest))

    def _batches(self, current: _Pass) -> Iterator[list[int]]:
        current.start.passes += 1
        if self.shuffle:
            _order.warn_if_repeated(current.start.epoch, current.start.passes)
        files, indices = _unwrap(self.dataset)
        order = self._share(current.start)
        asked = 0
        for batch in range(self._batches_after(current.start.samples)):
            begin = batch * self.batch_size
            if self.ahead and asked < min(begin + self.ahead, len(order)):
                until = begin + 2 * self.ahead  # halves the number of requests
                files.client.prefetch(files.paths[indices[i]] for i in order[asked:until])
                asked = until
            current.batches += 1
            yield order[begin : begin + self.batch_size]
        self._complete(current)

    def _complete(self, current: _Pass) -> None:
        if current.start is self._start:
            self._start = _Start(self.epoch + 1)

    def _batches_after(self, samples: int) -> int:
        left = max(len(self.dataset) - samples, 0)
        return _order.share_size(left, self.world * self.batch_size, self.drop_last)

    def _share(self, start: _Start) -> list[int]:
        """Return this rank's indices from a start on."""
        n = len(self.dataset)
        order = _order.shuffled(n, self.seed, start.epoch) if self.shuffle else list(range(n))
        spread = self.spread and (self.world == 1 or not self.shuffle)
        if spread and start.missing is None and not start.samples:
            files, indices = _unwrap(self.dataset)
            missing = files.missing()
            start.missing = [missing[indices[i]] for i in self._mine(order)]
        if start.missing is None:
            return self._mine(order, start.samples)
        if len(start.missing) == n:
            return self._mine(_order.spread(order, start.missing), start.samples)
        return _order.spread(self._mine(order), start.missing)[start.samples // self.world :]

    def _mine(self, order: list[int], skip: int = 0) -> list[int]:
        return _order.share(order, self.rank, self.world, self.drop_last, skip)

    def state_dict(self, batches: int | None = None) -> dict[str, Any]:
        """Return the position in the epoch, to be saved with a checkpoint.

        batches is how many of this epoch the training has done, including first_batch. The
        default is how many the DataLoader has handed out.
        """
        start, done = self._latest.start, min(self._latest.handed, self._latest.batches)
        all_done = batches == 0 or (batches is None and done == self._latest.batches)
        if start is not self._start and all_done:
            start, done = self._start, 0
        elif batches is not None:
            done = operator.index(batches) - start.batches
        if done < 0:
            raise ValueError(f"batches is {batches}: count on from first_batch, {start.batches}")
        return {
            "epoch": start.epoch,
            "batches": start.batches + done,
            "samples": start.samples + done * self.batch_size * self.world,
            "missing": None if start.missing is None else _order.pack(start.missing),
            "batch_size": self.batch_size,
            "rank": self.rank,
            "world": self.world,
            **self._settings(),
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        """Resume from any rank's state. World size and batch size may differ from its own."""
        _order.checked(state, **self._settings())
        # Release 50e7e1a saved no "samples".
        samples = state.get("samples", state["batches"] * state["batch_size"] * state["world"])
        start = _Start(state["epoch"], state["batches"], samples)
        if state["missing"] is not None and 0 < samples < len(self.dataset):
            start.missing = _order.unpack(state["missing"])
            if len(start.missing) != len(self.dataset):
                _order.check_own(state, self.rank, self.world)
        self.seed = state["seed"]  # see _order.plain
        self._move_to(start)

    def _settings(self) -> dict[str, Any]:
        return {"files": len(self.dataset), "seed": self.seed, "shuffle": self.shuffle}


def _unwrap(dataset: FileDataset | Subset[Any]) -> tuple[FileDataset, Sequence[int]]:
    """Return the dataset below any subsets, and the index there of each sample."""
    if not isinstance(dataset, Subset):
        return dataset, range(len(dataset))
    files, indices = _unwrap(dataset.dataset)
    return files, [indices[i] for i in dataset.indices]
