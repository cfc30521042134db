"""The dataset of single files."""

import os
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, SupportsIndex, cast

import torch.utils.data

from .. import _names
from .._client import Client
from .._discovery import connect


class FileDataset(torch.utils.data.Dataset[Any]):
    """The files below a directory, or those of a list; a sample is one of them.

    transform makes a sample of a path and the file's bytes; without it, samples are the bytes.
    A list of indices brings a list of samples, which are read by one request: DataLoader asks so
    with a batch sampler.
    """

    def __init__(
        self,
        files: _names.Path | Iterable[str],
        transform: Callable[[str, bytes], Any] | None = None,
        client: Client | None = None,
    ) -> None:
        self.client = client or connect()
        self.transform = transform
        if isinstance(files, (str, bytes, os.PathLike)):
            self.paths = [e.path for e in self.client.find(files)]
        else:
            self.paths = list(files)

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, index: SupportsIndex | Sequence[SupportsIndex]) -> Any:
        # Arrays and tensors have __index__ too.
        if hasattr(index, "__index__") and not getattr(index, "ndim", 0):
            return self.__getitems__([cast(SupportsIndex, index)])[0]
        return self.__getitems__(cast("Sequence[SupportsIndex]", index))

    def __getitems__(self, indices: Sequence[SupportsIndex]) -> list[Any]:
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
