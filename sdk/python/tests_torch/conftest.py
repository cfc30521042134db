"""A private cache of a directory with files, tar shards and checkpoints."""

import multiprocessing
import random
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import torch

import millrace
from archives import archive
from training import FILES, UNEVEN

# Otherwise each worker of a loader would import them.
multiprocessing.set_forkserver_preload(["pytest", "millrace.torch"])


@pytest.fixture(scope="session", autouse=True)
def cache_home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """One for all tests: workers have the environment that the fork server began with."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.getbasetemp()))
        yield


@pytest.fixture(scope="session")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("root")
    r = random.Random(5)
    for name in ("files", "shards", "uneven", "empty"):
        (root / name).mkdir()
    for i in range(FILES):
        (root / "files" / f"{i:03d}").write_bytes(b"%d:" % i + r.randbytes(r.randrange(50_000)))
    for directory, counts in ("shards", [10] * 6), ("uneven", UNEVEN):
        for shard, count in enumerate(counts):
            names = [f"{shard}/{i}.{e}" for i in range(count) for e in ("jpg", "cls")]
            members = {name: name.encode() * r.randrange(1, 2000) for name in names}
            compression = "gz" if directory == "uneven" and shard % 2 else ""
            (root / directory / f"{shard}.tar").write_bytes(archive(members, compression))
    shutil.copytree(root / "files", root / "half-cached")
    for name in ("model.pt", "cold.pt"):
        torch.save({"weight": torch.arange(1_000_000)}, root / name)
    time.sleep(2.1)  # younger files are not kept in the cache
    return root


@pytest.fixture(scope="session")
def client(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[millrace.Client]:
    directory = tmp_path_factory.mktemp("c")
    fs = millrace.local(f"file://{root}", directory=directory, size="1GiB", idle_exit="1m")
    yield fs.client
    fs.stop()
