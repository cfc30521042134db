"""Mapped checkpoints."""

import tempfile
from pathlib import Path

import pytest
import torch

import millrace
from millrace.torch import load


def file_behind(tensor):
    for line in Path("/proc/self/maps").read_text().splitlines():
        start, end = (int(address, 16) for address in line.split()[0].split("-"))
        if start <= tensor.data_ptr() < end:
            return line


def test_a_cold_checkpoint_is_mapped_from_the_cache(client, tmp_path_factory):
    weight = load("/cold.pt", client, mmap=True)["weight"]
    assert torch.equal(weight, torch.arange(1_000_000))
    assert str(tmp_path_factory.getbasetemp()) in file_behind(weight)
    assert "(deleted)" not in file_behind(weight)


def test_a_checkpoint_larger_than_the_cache_is_mapped_from_a_copy(
    tmp_path, tmp_path_factory, monkeypatch: pytest.MonkeyPatch
):
    wanted = torch.arange(10_000_000)
    torch.save(wanted, tmp_path / "large.pt")
    directory = tmp_path_factory.mktemp("c")
    fs = millrace.local(f"file://{tmp_path}", directory=directory, size="64MiB", idle_exit="5s")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    weight = load("/large.pt", fs.client, mmap=True)
    monkeypatch.undo()
    fs.stop()
    assert torch.equal(weight, wanted)
    assert str(tmp_path) in file_behind(weight)
    assert [p.name for p in tmp_path.iterdir()] == ["large.pt"]
