"""The tensors of safetensors files without a copy, through Millrace and without it.

python safetensors_load.py s3://bucket/models

They are numpy arrays that lie in the cached file itself. With PyTorch,
safe_open(millrace.torch.local_path(file), "pt") gives tensors that do.
"""

import io
import json
import sys
from collections.abc import Iterator
from functools import partial

import compare
import sample

from millrace import Client, File

try:
    import numpy as np
except ImportError:
    sys.exit("this example needs numpy: pip install numpy")

# What numpy has no type for, such as BF16, comes as integers of that size.
TYPES = {
    "BOOL": "?", "U8": "u1", "I8": "i1", "U16": "<u2", "I16": "<i2", "U32": "<u4", "I32": "<i4",
    "U64": "<u8", "I64": "<i8", "F16": "<f2", "F32": "<f4", "F64": "<f8", "BF16": "<u2",
    "F8_E4M3": "u1", "F8_E5M2": "u1",
}  # fmt: skip


def tensors(data: compare.Buffer) -> dict[str, np.ndarray]:
    """Return the arrays that lie in the bytes of a safetensors file."""
    begin = 8 + int.from_bytes(data[:8], "little")
    header = json.loads(bytes(data[8:begin]))
    header.pop("__metadata__", None)
    return {
        name: np.frombuffer(
            data, TYPES[t["dtype"]], int(np.prod(t["shape"])), begin + t["data_offsets"][0]
        ).reshape(t["shape"])
        for name, t in header.items()
    }


def touch(arrays: dict[str, np.ndarray]) -> int:
    """Read a byte of each page of memory, as a copy to a GPU would, and return the size."""
    for array in arrays.values():
        array.reshape(-1).view("u1")[::4096].max(initial=0)
    return sum(array.nbytes for array in arrays.values())


def through_millrace(client: Client, folder: str) -> Iterator[int]:
    files = [f for f in client.find(folder, cached=True) if f.path.endswith(".safetensors")]
    if missing := [f for f in files if (f.cached or 0) < f.size]:
        client.load([f.path for f in missing])
    for entry in files:
        with client.open(entry) as file:
            yield touch(tensors(mapped(file)))


def mapped(file: File) -> compare.Buffer:
    try:
        return file.mmap()
    except io.UnsupportedOperation:  # a part of it is in the cache of another host
        return memoryview(file.read())


def without_millrace(source: compare.Source) -> Iterator[int]:
    for name in source.names(".safetensors"):
        yield touch(tensors(source.whole(name)))


def main() -> None:
    options = compare.parser(__doc__).parse_args()
    sample.make(options, sample.model)

    fs, folder = compare.cache(options)
    for name in compare.passes(fs, folder):
        compare.rate(name, partial(through_millrace, fs.client, folder))

    for name, source in compare.others(options):
        compare.rate(name, partial(without_millrace, source))


if __name__ == "__main__":
    main()
