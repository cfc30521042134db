"""millrace.torch with a real torch, over a private cache of a directory."""

from __future__ import annotations

import io
import os
import random
import re
import shutil
import signal
import tarfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from torch.utils.data import DataLoader

import millrace
from millrace._private import PrivateCache
from millrace.torch import EpochSampler, FileDataset, ShardDataset, load, local_path

FILES = 100


@pytest.fixture(scope="session")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Make files, tar shards and a checkpoint."""
    root = tmp_path_factory.mktemp("root")
    r = random.Random(5)
    (root / "files").mkdir()
    for i in range(FILES):
        (root / "files" / f"{i:03d}").write_bytes(b"%d:" % i + r.randbytes(r.randrange(50_000)))
    (root / "shards").mkdir()
    for shard in range(6):
        with tarfile.open(root / "shards" / f"{shard}.tar", "w") as tar:
            for i in range(10):
                for extension in ("jpg", "cls"):
                    data = f"{shard}-{i}.{extension}".encode() * r.randrange(1, 2000)
                    member = tarfile.TarInfo(f"{shard}/{i}.{extension}")
                    member.size = len(data)
                    tar.addfile(member, io.BytesIO(data))
    shutil.copytree(root / "files", root / "half-cached")
    torch.save({"weight": torch.arange(1_000_000)}, root / "model.pt")
    time.sleep(2.1)  # younger files are not kept in the cache
    return root


@pytest.fixture(scope="session")
def client(root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[millrace.Client]:
    cache = PrivateCache(
        f"file://{root}", tmp_path_factory.mktemp("c"), size="1GiB", idle_exit="2s"
    )
    client = millrace.connect(cache.start())
    yield client
    client.close()


def number(path: str, data: bytes) -> int:
    """Make a sample of a file: its number, if path and bytes belong together."""
    n = int(data.partition(b":")[0])
    assert n == int(path.rpartition("/")[2])
    return n


@pytest.mark.parametrize("context", [None, "fork", "spawn"])
def test_each_file_once_an_epoch(client: millrace.Client, context: str | None) -> None:
    files = FileDataset("/files", number, client)
    sampler = EpochSampler(files, 16, seed=3)
    # torch before 2.0 asks for the indices of a batch one by one, unless a batch is a sample.
    loader = DataLoader(
        files,
        sampler=sampler,
        batch_size=None,
        num_workers=2 if context else 0,
        multiprocessing_context=context,
    )
    epochs = [[n for batch in loader for n in batch] for _ in range(2)]
    assert sorted(epochs[0]) == sorted(epochs[1]) == list(range(FILES))
    assert epochs[0] != epochs[1]
    sampler.set_epoch(0)
    assert [n for batch in loader for n in batch] == epochs[0]


def test_an_epoch_is_taken_up_again(client: millrace.Client) -> None:
    files = FileDataset("/half-cached", None, client)
    client.load(files.paths[::2])
    first = EpochSampler(files, 8, seed=1, spread=True)
    begun = iter(first)
    done = [next(begun) for _ in range(5)]
    state = first.state_dict(batches=3)  # two are still with the workers
    assert torch.load(saved(state)) == state
    whole = done + list(begun)
    client.load("/half-cached")  # what is cached by then makes no difference
    second = EpochSampler(files, 8, seed=1, spread=True)
    second.load_state_dict(state)
    assert done[:3] + list(second) == whole
    assert list(EpochSampler(files, 8, seed=1, spread=True)) != whole
    with pytest.raises(ValueError, match="saved with seed 1, and here it is 2"):
        EpochSampler(files, 8, seed=2).load_state_dict(state)


def saved(what: Any) -> io.BytesIO:
    file = io.BytesIO()
    torch.save(what, file)
    file.seek(0)
    return file


@pytest.mark.parametrize("drop_last", [True, False])
def test_processes_share_an_epoch(client: millrace.Client, drop_last: bool) -> None:
    files = FileDataset("/files", None, client)
    shares = [
        [i for b in EpochSampler(files, 8, drop_last=drop_last, rank=r, world=3) for i in b]
        for r in range(3)
    ]
    assert len({len(s) for s in shares}) == 1
    taken = Counter(i for s in shares for i in s)
    if drop_last:
        assert max(taken.values()) == 1
        assert len(taken) == FILES // 3 // 8 * 8 * 3
    else:
        assert sorted(taken) == list(range(FILES))
        assert sum(taken.values()) == FILES + 2


def shard_name(sample: dict[str, Any]) -> str:
    """Return the name of a sample whose members are what they should be."""
    name = str(sample["__key__"]).replace("/", "-")
    for extension in ("jpg", "cls"):
        assert set(sample[extension].split(b"." + extension.encode())) == {name.encode(), b""}
    return name


@pytest.mark.parametrize("workers", [0, 2])
def test_shards(client: millrace.Client, workers: int) -> None:
    shards = ShardDataset("/shards", shard_name, seed=2, mix=2, client=client)
    first = list(DataLoader(shards, batch_size=None, num_workers=workers))
    assert sorted(first) == sorted(f"{s}-{i}" for s in range(6) for i in range(10))
    assert first != sorted(first)
    shards.set_epoch(0)
    assert list(DataLoader(shards, batch_size=None, num_workers=workers)) == first


def test_shards_are_taken_up_again(client: millrace.Client) -> None:
    whole = list(ShardDataset("/shards", shard_name, mix=2, client=client))
    first = ShardDataset("/shards", shard_name, mix=2, client=client)
    begun = iter(first)
    done = [next(begun) for _ in range(27)]
    second = ShardDataset("/shards", shard_name, mix=2, client=client)
    second.load_state_dict(first.state_dict())
    assert done + list(second) == whole


def test_docs(root: Path, client: millrace.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the examples of docs/python.md that need torch or the program, which are marked py."""
    (root / "images").mkdir()
    (root / "images" / "0.jpg").write_bytes(b"hello")
    monkeypatch.setenv("XDG_CACHE_HOME", str(root.parent))
    page = (Path(__file__).parents[3] / "docs/python.md").read_text()
    space: dict[str, Any] = {"client": client}
    for block in re.findall(r"```py\n(.*?)```", page, re.DOTALL):
        exec(block.replace("s3://bucket/prefix", f"file://{root}"), space)
    os.kill(int((space["fs"].data_dir / "lock").read_text()), signal.SIGTERM)
    assert space["data"] == b"hello"
    assert space["batch"] == [5]
    assert b".jpg" in space["image"]
    assert space["state"]["epoch"] == 1


def test_checkpoint(client: millrace.Client) -> None:
    wanted = torch.arange(1_000_000)
    assert torch.equal(load("/model.pt", client)["weight"], wanted)
    client.load("/model.pt")
    with client.open("/model.pt") as file:
        assert torch.equal(torch.load(local_path(file))["weight"], wanted)
        size = file.size // 8
        # Tensors of a mapped file have its memory, and no copy.
        storage = torch.LongStorage.from_file(local_path(file), False, size)
        assert len(storage) == size
    if tuple(int(n) for n in torch.__version__.split(".")[:2]) >= (2, 1):
        assert torch.equal(load("/model.pt", client, mmap=True)["weight"], wanted)
