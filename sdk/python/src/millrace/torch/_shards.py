"""The dataset of tar shards."""

import contextlib
import os
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from torch.utils.data import IterableDataset, get_worker_info

from .. import _names, _order
from .._client import Client
from .._discovery import connect
from .._shards import names, samples
from .._shards.passes import Passes, Reader
from .._shards.plan import UNCOUNTED, Plan, Position, Window
from .._shared import Shared
from ._ranks import rank_and_world, shared_count

_READ_TOGETHER = 64  # samples
_COUNT_TOGETHER = 4  # shards


class ShardDataset(IterableDataset[Any]):
    """Samples of tar files, as webdataset has them: members whose names differ after a dot.

    shards is a directory, a brace pattern or a list of paths. A sample is a dict of bytes by
    extension, with its name as ``__key__``; transform makes something else of it. Shards are
    shuffled, and the samples of ``mix`` shards at a time, while the next shards are prefetched.

    Ranks, by default those of torch.distributed, get equally many samples and batches: the first
    samples are repeated to fill their shares, or with drop_last the remainder is left out. For
    that, the constructor counts the samples of each shard whose path is not in ``counts``.
    With balance=False, ranks get whole shards instead, and nothing is counted or repeated.
    """

    def __init__(
        self,
        shards: _names.Path | Iterable[str],
        transform: Callable[[dict[str, Any]], Any] | None = None,
        *,
        seed: int = 0,
        shuffle: bool = True,
        mix: int = 4,
        balance: bool = True,
        drop_last: bool = False,
        counts: Mapping[str, int] | None = None,
        rank: int | None = None,
        world: int | None = None,
        client: Client | None = None,
    ) -> None:
        self.client = client or connect()
        self.transform, self.seed, self.shuffle = transform, _order.plain(seed), shuffle
        self.mix, self.balance, self.drop_last = _order.positive("mix", mix), balance, drop_last
        self.rank, self.world = rank_and_world(rank, world)
        self._source = "the list of shards"
        if isinstance(shards, (str, bytes, os.PathLike)):
            self._source = _names.text(shards)
            shards = names.find(self.client, self._source)
        self.shards = list(shards)
        self.counts = dict(counts or {})
        if balance and self.world > 1:
            self._count()
        self._passes = Shared(Passes(self._beginning(0)))

        # The rest belongs to this process's copy.
        self._iterations = 0
        self._position: Position | None = None  # in its latest pass
        self._loaded: Position | None = None  # by load_state_dict in a worker
        self._completed: tuple[int, int] | None = None  # generation and epoch of its latest pass

    # Epochs.

    @property
    def epoch(self) -> int:
        """The epoch of the next pass."""
        with self._passes.locked() as passes:
            return passes.start.epoch

    @epoch.setter
    def epoch(self, epoch: int) -> None:
        self.set_epoch(epoch)

    def set_epoch(self, epoch: int) -> None:
        """Choose the epoch of the next pass. A loaded position in that epoch is kept."""
        with self._passes.locked() as passes:
            same = epoch == passes.start.epoch
            passes.move_to(passes.start if same else self._beginning(epoch))
        self._position = None

    def _beginning(self, epoch: int) -> Position:
        balanced = self.balance and self.world > 1
        return Position(_order.plain(epoch), "samples" if balanced else "shards")

    def __iter__(self) -> Iterator[Any]:
        self._iterations += 1
        if info := get_worker_info():
            reader = Reader((info.seed - info.id, self._iterations), info.id, info.num_workers)
        else:
            reader = Reader((os.getpid(), self._iterations), 0, 1)
        with self._passes.locked() as passes:
            start, generation = self._join(passes, reader)
        if start.begun and start.workers != reader.workers:
            raise ValueError(
                f"the state was saved with {start.workers} reading processes, and this loader has "
                f"{reader.workers}: finish the epoch with the same num_workers"
            )
        self._position = start._replace(workers=reader.workers)
        return self._pass(reader, self._position, generation, passes.attempts)

    def _join(self, passes: Passes, reader: Reader) -> tuple[Position, int]:
        """Return where the reader starts, and the generation of its pass."""
        loaded, completed, self._loaded, self._completed = self._loaded, self._completed, None, None
        if passes.is_first(reader):
            if loaded:
                passes.move_to(self._beginning(loaded.epoch))
            elif completed and completed[0] == passes.generation:
                # A wrapper that repeats the dataset in a worker does not wait for other workers.
                passes.advance(self._beginning(completed[1] + 1))
        current = passes.join(reader)
        if loaded and loaded.begun:
            # StatefulDataLoader abandons this pass if the state was saved after its loop.
            passes.advance(self._beginning(loaded.epoch + 1))
        return loaded or current.start, current.generation

    def _pass(self, reader: Reader, at: Position, generation: int, attempts: int) -> Iterator[Any]:
        if self.shuffle and reader.worker == 0:
            _order.warn_if_repeated(at.epoch, attempts)
        for sample in self._read(at, reader.worker):
            self._position = at = at._replace(samples=at.samples + 1)
            yield self.transform(sample) if self.transform else sample
        with self._passes.locked() as passes:
            had_samples = passes.finish(reader, at.begun, self._beginning(at.epoch + 1))
        if not had_samples:
            raise ValueError(
                f"{self._source}: the epoch has no sample for rank {self.rank} of {self.world} in "
                f"{len(self.shards)} shards; want tar files with members such as 0.jpg and 0.cls"
            )
        if not get_worker_info():
            self._position = None
        elif at.begun:  # its position stays in this epoch, which other workers are still reading
            self._completed = generation, at.epoch

    # Reading.

    def _read(self, start: Position, worker: int) -> Iterator[dict[str, Any]]:
        shards = self._shuffled(self.shards, start.epoch)
        plan = Plan(shards, self._count, worker, self.mix, self.drop_last)
        windows = plan.shares(start, self.world)[self.rank]
        skip = start.samples
        for i, window in enumerate(windows):
            if skip >= len(window):
                skip -= len(window)
                continue
            self.client.prefetch(span.source for w in windows[i : i + 2] for span in w.source)
            with self._index(window, start) as locations:
                for j in range(skip, len(locations), _READ_TOGETHER):
                    yield from samples.read(self.client, locations[j : j + _READ_TOGETHER])
                skip = max(skip - len(locations), 0)

    @contextlib.contextmanager
    def _index(self, window: Window, start: Position) -> Iterator[list[samples.Location]]:
        locations = []
        with contextlib.ExitStack() as stack:
            for span in window.source:
                index = samples.index(self.client, span.source, start.split == "legacy")
                found = stack.enter_context(index)
                if span.stop != UNCOUNTED and len(found) != self.counts[span.source]:
                    raise ValueError(
                        f"{span.source}: has {len(found)} samples, but the epoch was divided for "
                        f"{self.counts[span.source]}; correct counts, or recreate the dataset"
                    )
                locations += found[span.start : span.stop]
            paths = [span.source for span in window.source]
            yield self._shuffled(locations, start.epoch, paths)[window.start : window.stop]

    def _shuffled(self, items: list[Any], *key: object) -> list[Any]:
        if not self.shuffle:
            return items
        return [items[i] for i in _order.shuffled(len(items), self.seed, *key)]

    def _count(self) -> dict[str, int]:
        """Complete counts. Ranks begin at different shards, and use each other's results."""
        shards = [shard for shard in self.shards if shard not in self.counts]
        first = len(shards) * self.rank // self.world
        shards = shards[first:] + shards[:first]
        with ThreadPoolExecutor(_COUNT_TOGETHER) as pool:
            self.counts.update(zip(shards, pool.map(self._count_shard, shards), strict=True))
        return self.counts

    def _count_shard(self, shard: str) -> int:
        def count() -> int:
            with samples.index(self.client, shard) as locations:
                return len(locations)

        return shared_count(f"millrace/samples/{self.client.stat(shard).id}", count)

    # States.

    def state_dict(self) -> dict[str, Any]:
        """Return the position of this process. StatefulDataLoader collects those of workers."""
        position = self._loaded or self._position
        if not (position and get_worker_info()):
            position = self._main_position()
        return {**position._asdict(), "rank": self.rank, "world": self.world, **self._settings()}

    def _main_position(self) -> Position:
        with self._passes.locked() as passes:
            if self._position and self._position.epoch == passes.start.epoch:
                return self._position
        if passes.attempts:
            warnings.warn(
                "this state lacks the positions of the loader's workers, so it repeats the epoch; "
                "save the state of a torchdata StatefulDataLoader instead",
                RuntimeWarning,
                stacklevel=3,
            )
        return passes.start

    def load_state_dict(self, state: dict[str, Any]) -> None:
        """Resume from any rank's state. The world size may differ from its own."""
        info = get_worker_info()
        # What release 50e7e1a did not save.
        legacy = {"split": "legacy", "earlier": (), "workers": info.num_workers if info else 1}
        state = _order.checked({**legacy, "drop_last": self.drop_last, **state}, **self._settings())
        position = Position(*(state[name] for name in Position._fields))
        if position.samples and position.split != "samples" and not position.earlier:
            _order.check_own(state, self.rank, self.world)
        if state["world"] != self.world:
            earlier = (*position.earlier, (state["world"], position.samples))
            position = position._replace(samples=0, earlier=earlier)
        self.seed = state["seed"]  # see _order.plain
        if info:
            self._loaded = position
            return
        self._position = None
        with self._passes.locked() as passes:
            passes.move_to(position if position.begun else self._beginning(position.epoch))

    def _settings(self) -> dict[str, Any]:
        return {
            "shards": len(self.shards),
            "seed": self.seed,
            "shuffle": self.shuffle,
            "mix": self.mix,
            "drop_last": self.drop_last,
        }
