"""The programs in examples/ that need PyTorch, with a private cache of a directory."""

import re
import runpy
import sys
from pathlib import Path
from typing import Any

import pytest

from millrace._private import PrivateCache

EXAMPLES = Path(__file__).parents[1] / "examples"


@pytest.mark.parametrize(
    ("name", "made", "count"), [("image_epoch", 150, 150), ("tar_shards", 3, 300)]
)
def test_an_epoch(
    name: str, made: int, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    root, copy = tmp_path / "root", tmp_path / "copy"
    root.mkdir()
    cache = PrivateCache(f"file://{root}", size="1GiB")
    cache.start()  # the example finds it
    arguments = [f"file://{root}", "--private", "--make", str(made), "--local", str(copy)]
    monkeypatch.setattr(sys, "argv", [name, *arguments, "--workers", "2"])
    monkeypatch.syspath_prepend(EXAMPLES)
    try:
        runpy.run_path(str(EXAMPLES / f"{name}.py"), run_name="__main__")
    finally:
        cache.stop()
    lines = re.findall(r"^(.+?) +(\d+) in .* MiB/s$", capsys.readouterr().out, re.M)
    names = ["Millrace, first pass (0% cached)", "Millrace, later pass", "origin"]
    names += ["local files, first pass", "local files, later pass"]
    assert lines == [(n, str(count)) for n in names]
