"""Training data and checkpoints for PyTorch.

>>> files = FileDataset("/images", transform=decode)
>>> batches = EpochSampler(files, batch_size=64, seed=7)
>>> for batch in DataLoader(files, batch_sampler=batches, num_workers=4):
...     step(batch)
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import torch
import torch.distributed
import torch.utils.data

from . import _order, tar
from ._client import Client, Path
from ._discovery import connect

_READ_TOGETHER = 64
_JSON = dict[str, Any]


class FileDataset(torch.utils.data.Dataset[Any]):
    """The files below a directory, or those of a list; a sample is one of them.

    transform makes a sample of a path and the file's bytes; without it, samples are the bytes.
    A list of indices brings a list of samples, which are read by one request: DataLoader asks so
    with a batch sampler, since torch 2.0; before, give it as ``sampler`` with batch_size=None.
    """

    def __init__(
        self,
        files: str | Iterable[str],
        transform: Callable[[str, bytes], Any] | None = None,
        client: Client | None = None,
    ) -> None:
        self.client = client or connect()
        self.transform = transform
        if isinstance(files, str):
            self.paths = [e.path for e in self.client.find(files)]
        else:
            self.paths = list(files)

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, index: int | Sequence[int]) -> Any:
        if isinstance(index, int):
            return self.__getitems__([index])[0]
        return self.__getitems__(index)

    def __getitems__(self, indices: Sequence[int]) -> list[Any]:
        paths = [self.paths[i] for i in indices]
        data = self.client.read_many(paths)
        if self.transform is None:
            return list(data)
        return [self.transform(p, d) for p, d in zip(paths, data, strict=True)]

    def missing(self) -> list[bool]:
        """Tell of each file whether the cluster's caches lack a part of it."""
        wanted = defaultdict(set)
        for p in self.paths:
            wanted[p.rpartition("/")[0] or "/"].add(p)
        there = {
            e.path
            for directory, names in wanted.items()
            for e in self.client.ls(directory, cached=True)
            if e.path in names and (e.cached or 0) >= e.size
        }
        return [p not in there for p in self.paths]


class EpochSampler(torch.utils.data.Sampler[list[int]]):
    """Batches of indices: each file once an epoch, in an order that can be taken up again.

    The order is that of seed and epoch, the same on all hosts and after each start. Of several
    processes each takes its share, as torch.distributed or rank and world say; see drop_last.
    Files are fetched into the cache ``ahead`` samples before their turn.

    With spread, files that are not cached as the epoch begins come at even distances, so that
    they are fetched while others are read. That is for data sets that are larger than the cache.
    """

    def __init__(
        self,
        dataset: FileDataset,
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
        self.dataset, self.batch_size, self.seed = dataset, batch_size, seed
        self.shuffle, self.spread, self.drop_last, self.ahead = shuffle, spread, drop_last, ahead
        self.rank, self.world = _place(rank, world)
        self.epoch = 0
        self._given = 0  # batches of this epoch
        self._missing: list[bool] | None = None  # of this epoch's share, as it began

    def __len__(self) -> int:
        """Return the number of batches in an epoch."""
        n = len(self.dataset) // self.world
        if len(self.dataset) % self.world and not self.drop_last:
            n += 1
        return n // self.batch_size if self.drop_last else -(-n // self.batch_size)

    def set_epoch(self, epoch: int) -> None:
        """Go to the beginning of an epoch. Without it, each pass is followed by the next one."""
        self.epoch, self._given, self._missing = epoch, 0, None

    def __iter__(self) -> Iterator[list[int]]:
        order = self._order()
        asked = self._given * self.batch_size
        while self._given < len(self):
            begin = self._given * self.batch_size
            if self.ahead and asked < min(begin + self.ahead, len(order)):
                until = begin + 2 * self.ahead  # half of the requests
                self.dataset.client.prefetch(self.dataset.paths[i] for i in order[asked:until])
                asked = until
            self._given += 1
            yield order[begin : begin + self.batch_size]
        self.set_epoch(self.epoch + 1)

    def _order(self) -> list[int]:
        n = len(self.dataset)
        order = _order.shuffled(n, self.seed, self.epoch) if self.shuffle else list(range(n))
        order = _order.share(order, self.rank, self.world, self.drop_last)
        if self.spread:
            if self._missing is None:
                missing = self.dataset.missing()
                self._missing = [missing[i] for i in order]
            order = _order.spread(order, self._missing)
        return order

    def state_dict(self, batches: int | None = None) -> _JSON:
        """Return the place in the epoch, to be saved with a checkpoint.

        batches is how many of this epoch the training has done. Without it, it is how many were
        given out, which is more where a DataLoader reads ahead.
        """
        return {
            "epoch": self.epoch,
            "batches": self._given if batches is None else batches,
            "missing": None if self._missing is None else _order.pack(self._missing),
            **self._settings(),
        }

    def load_state_dict(self, state: _JSON) -> None:
        """Go on from where a state was saved, with the same files and settings."""
        _order.checked(state, **self._settings())
        self.set_epoch(state["epoch"])
        self._given = state["batches"]
        if state["missing"] is not None:
            self._missing = _order.unpack(state["missing"])

    def _settings(self) -> _JSON:
        return {
            "files": len(self.dataset),
            "batch_size": self.batch_size,
            "seed": self.seed,
            "shuffle": self.shuffle,
            "rank": self.rank,
            "world": self.world,
        }


class ShardDataset(torch.utils.data.IterableDataset[Any]):
    """Samples of tar files, as webdataset has them: members whose names differ after a dot.

    A sample is a dict of bytes by extension, with its name as ``__key__``; transform makes
    something else of it. Each process and each worker of a DataLoader takes its share of the
    shards. Shards are shuffled, and the samples within ``mix`` shards at a time. Members are
    read by their places, many at once, while the next shards are being fetched.
    """

    def __init__(
        self,
        shards: str | Iterable[str],
        transform: Callable[[_JSON], Any] | None = None,
        *,
        seed: int = 0,
        shuffle: bool = True,
        mix: int = 4,
        rank: int | None = None,
        world: int | None = None,
        client: Client | None = None,
    ) -> None:
        self.client = client or connect()
        self.transform, self.seed, self.shuffle, self.mix = transform, seed, shuffle, mix
        self.rank, self.world = _place(rank, world)
        if isinstance(shards, str):
            shards = (e.path for e in self.client.find(shards) if e.path.endswith(".tar"))
        self.shards = list(shards)
        self.epoch = 0
        self._given = 0  # samples of this epoch, by this worker

    def set_epoch(self, epoch: int) -> None:
        """Go to the beginning of an epoch. Call it before the DataLoader starts its workers."""
        self.epoch, self._given = epoch, 0

    def __iter__(self) -> Iterator[Any]:
        skip, place = self._given, 0
        for window in self._windows():
            samples = self._samples(window)
            if self.shuffle:
                order = _order.shuffled(len(samples), self.seed, self.epoch, window)
                samples = [samples[i] for i in order]
            rest = samples[max(skip - place, 0) :]
            place += len(samples)
            for i in range(0, len(rest), _READ_TOGETHER):
                for sample in self._read(rest[i : i + _READ_TOGETHER]):
                    self._given += 1
                    yield sample
        self.set_epoch(self.epoch + 1)

    def _windows(self) -> Iterator[list[str]]:
        """Yield this worker's shards, as many as are mixed, and have the next ones fetched."""
        order = range(len(self.shards))
        if self.shuffle:
            order = _order.shuffled(len(self.shards), self.seed, self.epoch)  # type: ignore[assignment]
        worker = torch.utils.data.get_worker_info()
        number, workers = (worker.id, worker.num_workers) if worker else (0, 1)
        first, step = self.rank * workers + number, self.world * workers
        mine = [self.shards[i] for i in order[first::step]]
        for i in range(0, len(mine), self.mix):
            self.client.prefetch(mine[i : i + 2 * self.mix])
            yield mine[i : i + self.mix]

    def _samples(self, shards: list[str]) -> list[list[tar.Member]]:
        """Return the members of each sample."""
        samples: list[list[tar.Member]] = []
        for shard in shards:
            last = None
            for member in tar.members(self.client, shard):
                if (key := _key(member.name)[0]) != last:
                    samples.append([])
                    last = key
                samples[-1].append(member)
        return samples

    def _read(self, samples: list[list[tar.Member]]) -> Iterator[Any]:
        parts = iter(self.client.read_parts((m.file, m.offset, m.size) for s in samples for m in s))
        for members in samples:
            sample: _JSON = {"__key__": _key(members[0].name)[0]}
            for m in members:
                sample[_key(m.name)[1]] = next(parts)
            yield self.transform(sample) if self.transform else sample

    def state_dict(self) -> _JSON:
        """Return the place in the epoch of this worker, as StatefulDataLoader asks for it."""
        return {"epoch": self.epoch, "samples": self._given, **self._settings()}

    def load_state_dict(self, state: _JSON) -> None:
        """Go on from where a state was saved, with the same shards and settings."""
        _order.checked(state, **self._settings())
        self.epoch, self._given = state["epoch"], state["samples"]

    def _settings(self) -> _JSON:
        return {
            "shards": len(self.shards),
            "seed": self.seed,
            "shuffle": self.shuffle,
            "mix": self.mix,
            "rank": self.rank,
            "world": self.world,
        }


def load(path: Path, client: Client | None = None, **options: Any) -> Any:
    """Do what torch.load does, without a copy of the file where it is cached on this host.

    Pass mmap=True (torch 2.1) to have tensors lie in the cached file itself.
    """
    with (client or connect()).open(path) as file:
        if not options.get("mmap"):
            return torch.load(file, **options)
        return torch.load(local_path(file), **options)


def save(obj: Any, path: Path, client: Client | None = None, **options: Any) -> None:
    """Do what torch.save does. The file is replaced whole, or not at all if saving fails."""
    with (client or connect()).create(path) as file:
        torch.save(obj, file, **options)


def local_path(file: Any) -> str:
    """Return a path by which libraries map an open file into memory: safetensors, torch.load.

    It is good while the file is open; what was mapped stays. io.UnsupportedOperation: this host
    does not have the whole file in its cache.
    """
    return f"/proc/self/fd/{file.fileno()}"


def _key(name: str) -> tuple[str, str]:
    """Split the name of a member at the first dot behind the last slash."""
    directory, slash, base = name.rpartition("/")
    stem, _, extension = base.partition(".")
    return directory + slash + stem, extension


def _place(rank: int | None, world: int | None) -> tuple[int, int]:
    """Return which of how many processes this is."""
    if rank is not None and world is not None:
        return rank, world
    if rank is not None or world is not None:
        raise ValueError("want both rank and world, or none")
    if torch.distributed.is_available() and torch.distributed.is_initialized():
        return torch.distributed.get_rank(), torch.distributed.get_world_size()
    return 0, 1
