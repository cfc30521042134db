"""An epoch of PyTorch over a folder of images, through Millrace and without it.

python image_epoch.py s3://bucket/images
"""

import sys
from functools import partial
from itertools import chain
from typing import Any

import compare
import sample

try:
    from torch.utils.data import BatchSampler, DataLoader, Dataset, RandomSampler
except ImportError:
    sys.exit("this example needs PyTorch: pip install torch")

from millrace.torch import EpochSampler, FileDataset

BATCH = 64


def decode(path: str, data: bytes) -> int:
    """Make a sample of an image. Yours would be a tensor; this one is for the rate of reading."""
    return len(data)


class PlainDataset(Dataset[Any]):
    """What one writes without Millrace."""

    def __init__(self, source: compare.Source) -> None:
        self.source, self.names = source, source.names()

    def __len__(self) -> int:
        return len(self.names)

    def __getitem__(self, batch: list[int]) -> list[int]:
        names = [self.names[i] for i in batch]
        return [
            decode(n, data) for n, data in zip(names, self.source.read_many(names), strict=True)
        ]


def main() -> None:
    flags = compare.parser(__doc__)
    flags.add_argument("--workers", type=int, default=compare.WORKERS, help="processes that read")
    options = flags.parse_args()
    sample.make(options, sample.images)

    def epoch(files: Dataset[Any], batches: Any) -> chain[int]:
        # batch_size=None: a batch is one sample, which is read by one request.
        loader = DataLoader(files, sampler=batches, batch_size=None, num_workers=options.workers)
        return chain.from_iterable(loader)

    fs, folder = compare.cache(options)
    files = FileDataset(folder, decode, fs.client)
    batches = EpochSampler(files, BATCH)
    for name in compare.passes(fs, folder):
        compare.rate(name, partial(epoch, files, batches))

    for name, source in compare.others(options):
        plain = PlainDataset(source)
        order = BatchSampler(RandomSampler(plain), BATCH, drop_last=False)
        compare.rate(name, partial(epoch, plain, order))


if __name__ == "__main__":
    main()
