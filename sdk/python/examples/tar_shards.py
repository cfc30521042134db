"""An epoch of PyTorch over tar shards, through Millrace and without it.

python tar_shards.py s3://bucket/shards
"""

import sys
import tarfile
from collections.abc import Iterator
from functools import partial
from itertools import groupby
from typing import Any

import compare
import sample

try:
    from torch.utils.data import DataLoader, IterableDataset, get_worker_info
except ImportError:
    sys.exit("this example needs PyTorch: pip install torch")

from millrace.torch import ShardDataset


def decode(sample: dict[str, Any]) -> int:
    """Make a sample of its members. Yours would be tensors; this one is for the rate of reading."""
    return sum(len(data) for extension, data in sample.items() if extension != "__key__")


class PlainShards(IterableDataset[Any]):
    """What one writes without Millrace. It reads each shard from its begin to its end."""

    def __init__(self, source: compare.Source) -> None:
        self.source, self.shards = source, source.names(".tar")

    def __iter__(self) -> Iterator[int]:
        worker = get_worker_info()
        for shard in self.shards[worker.id :: worker.num_workers] if worker else self.shards:
            with self.source.open(shard) as file, tarfile.open(fileobj=file, mode="r|") as tar:
                members = (m for m in tar if m.isreg())
                for _, group in groupby(members, lambda m: m.name.rpartition(".")[0]):
                    yield decode({m.name: tar.extractfile(m).read() for m in group})  # type: ignore[union-attr]


def main() -> None:
    flags = compare.parser(__doc__)
    flags.add_argument("--workers", type=int, default=compare.WORKERS, help="processes that read")
    options = flags.parse_args()
    sample.make(options, sample.shards)

    def epoch(shards: IterableDataset[Any]) -> DataLoader[Any]:
        return DataLoader(shards, batch_size=None, num_workers=options.workers)

    fs, folder = compare.cache(options)
    shards = ShardDataset(folder, decode, client=fs.client)
    for number, name in enumerate(compare.passes(fs, folder)):
        shards.set_epoch(number)
        compare.rate(name, partial(epoch, shards))

    for name, source in compare.others(options):
        compare.rate(name, partial(epoch, PlainShards(source)))


if __name__ == "__main__":
    main()
