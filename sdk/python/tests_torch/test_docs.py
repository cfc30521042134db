"""The examples of the manual."""

import os
import signal
from pathlib import Path
from typing import Any

import millrace
from training import FILES, assert_once, examples, length, number, run_guide


def test_docs(root: Path, client: millrace.Client) -> None:
    """Run the examples of docs/python.md that need torch or the program, which are marked py."""
    (root / "images").mkdir()
    (root / "images" / "0.jpg").write_bytes(b"hello")
    client.expire()
    space: dict[str, Any] = {"client": client, "decode": length}
    for block in examples("python.md"):
        exec(block.replace("s3://bucket/prefix", f"file://{root}"), space)
    os.kill(int((space["fs"].data_dir / "lock").read_text()), signal.SIGTERM)
    assert space["data"] == b"hello"
    assert space["batch"] == [5]
    assert b".jpg" in space["image"]
    assert space["state"]["epoch"] == 1


def test_the_guide_to_files(client, tmp_path):
    code = examples("pytorch.md")[0].replace("/images", "/files")
    # An epoch has 7 steps on 2 ranks. After 5, the loader has taken all batches from the sampler.
    epochs = run_guide(code, number, client, tmp_path, [(2, 5), (2, 4), (3, 1), (2, None)])
    for seen in epochs:
        assert_once(seen, range(FILES), 0)
    assert epochs[0][:8] != epochs[1][:8] != epochs[2][:8]
