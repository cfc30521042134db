"""Sample data for the examples."""

import argparse
import io
import os
import random
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import compare

_SETTLE = 2.2  # s, since the cache keeps no file that may still be changing


def make(options: argparse.Namespace, write: Callable[[Path, int], None]) -> None:
    """Write as many files as --make says to the URI, and to the folder of --local."""
    if not options.make:
        return
    try:
        places = [compare.origin(options)]
    except ImportError:
        sys.exit("--make needs boto3: pip install boto3")
    if options.local:
        places.append(compare.Folder(options.local))
    if any(place.names() for place in places):
        sys.exit("there are files already: use them without --make, or name an empty place")
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(8) as threads:
        write(Path(folder), options.make)
        for place in places:
            names = compare.Folder(Path(folder)).names()
            list(threads.map(lambda n, to=place: to.add(Path(folder, n), n), names))
    time.sleep(_SETTLE)


def images(folder: Path, count: int) -> None:
    """Write images of 120 kB."""
    for i in range(count):
        (folder / f"{i:06d}.ppm").write_bytes(_image())


def _image() -> bytes:
    return b"P6 200 200 255\n" + os.urandom(200 * 200 * 3)


def shards(folder: Path, count: int) -> None:
    """Write tar files of 100 images, each with its class."""
    for shard in range(count):
        with tarfile.open(folder / f"{shard:04d}.tar", "w") as tar:
            for i in range(100):
                for extension, data in ("ppm", _image()), ("cls", b"%d" % (i % 10)):
                    member = tarfile.TarInfo(f"{shard:04d}-{i:03d}.{extension}")
                    member.size = len(data)
                    tar.addfile(member, io.BytesIO(data))


def tables(folder: Path, count: int) -> None:
    """Write Parquet files of 200,000 rows."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    rows = 200_000
    for i in range(count):
        noise = pa.py_buffer(os.urandom(32 * rows))
        columns = {
            "score": [random.random() for _ in range(rows)],
            "id": range(i * rows, (i + 1) * rows),
            "noise": pa.Array.from_buffers(pa.binary(32), rows, [None, noise]),
        }
        pq.write_table(pa.table(columns), folder / f"{i:04d}.parquet", row_group_size=rows // 4)


def model(folder: Path, count: int) -> None:
    """Write a safetensors file with tensors of 1 MiB."""
    try:
        import numpy as np
        from safetensors.numpy import save_file
    except ImportError:
        sys.exit("--make needs safetensors: pip install safetensors numpy")
    weight = np.random.default_rng().random((512, 512), dtype="f4")
    save_file({f"layer{i}.weight": weight for i in range(count)}, folder / "model.safetensors")
