"""Training data and checkpoints for PyTorch; docs/pytorch.md is the guide.

>>> files = FileDataset("/images", transform=decode)
>>> batches = EpochSampler(files, batch_size=64, seed=7)
>>> for batch in DataLoader(files, batch_sampler=batches, num_workers=4):
...     step(batch)

A pass is one loop over a sampler or a dataset. A complete pass moves on to the next epoch; one
that stops early changes nothing. A saved state records a position in an order that is computed
again when it is loaded, so that order must stay the same in all releases.
"""

from ._checkpoints import load, local_path, save
from ._files import FileDataset
from ._sampler import EpochSampler
from ._shards import ShardDataset

__all__ = ["EpochSampler", "FileDataset", "ShardDataset", "load", "local_path", "save"]
