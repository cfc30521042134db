"""Checkpoints of a real torch, saved and loaded through a private cache of a directory."""

import threading
from pathlib import Path

import pytest
import torch

import millrace
from millrace.torch import load, local_path, save


def test_save(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    cache = str(tmp_path_factory.mktemp("c"))
    fs = millrace.local(
        f"file://{tmp_path}", directory=cache, size="1GiB", idle_exit="5s", write="through"
    )
    weight = torch.rand(3_000_000)
    with fs.open("/run/a.pt", "wb") as file:
        torch.save({"weight": weight}, file)
    save({"weight": weight}, "/run/b.pt", fs.client)
    with pytest.raises(TypeError, match="pickle"):
        save({"weight": threading.Lock()}, "/run/b.pt", fs.client)
    for name in ("run/a.pt", "run/b.pt"):
        assert torch.equal(torch.load(tmp_path / name)["weight"], weight)
        assert torch.equal(load(f"/{name}", fs.client)["weight"], weight)
    fs.client.close()


def test_checkpoint(client: millrace.Client) -> None:
    wanted = torch.arange(1_000_000)
    assert torch.equal(load("/model.pt", client)["weight"], wanted)
    assert torch.equal(load("/model.pt", client, mmap=True)["weight"], wanted)
    client.load("/model.pt")
    with client.open("/model.pt") as file:
        assert torch.equal(torch.load(local_path(file))["weight"], wanted)
        size = file.size // 8
        # Tensors of a mapped file have its memory, and no copy.
        storage = torch.LongStorage.from_file(local_path(file), False, size)
        assert len(storage) == size
