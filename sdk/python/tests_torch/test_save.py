"""Checkpoints of a real torch, written through a private cache of a directory."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest
import torch

import millrace
from millrace.torch import load, save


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
