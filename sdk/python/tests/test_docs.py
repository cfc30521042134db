"""The examples of docs/python.md run, in order, and read what was written."""

import io
import re
import tarfile
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from conftest import Cluster

PAGE = Path(__file__).parents[3] / "docs/python.md"


def write_all(root: Path) -> None:
    """Write one of each kind of file."""
    import pyarrow as pa
    import pyarrow.parquet as pq
    import zarr
    from safetensors.numpy import save_file

    for folder in ("images", "tables", "texts", "arrays", "shards", "models"):
        (root / folder).mkdir()
    for i in range(3):
        (root / f"images/{i}.jpg").write_bytes(b"%d" % i * 1000)
    for i in range(2):
        table = pa.table({"x": np.arange(i * 1000, (i + 1) * 1000), "y": np.zeros(1000)})
        pq.write_table(table, root / f"tables/{i}.parquet", row_group_size=100)
        with tarfile.open(root / f"shards/{i}.tar", "w") as tar:
            info = tarfile.TarInfo(f"sample{i}.txt")
            info.size = 5
            tar.addfile(info, io.BytesIO(b"hello"))
    for name in "ab":
        pd.DataFrame({"text": [name] * 5}).to_csv(root / f"texts/{name}.csv", index=False)
    numbers = np.arange(10_000).reshape(100, 100)
    array = zarr.open(
        str(root / "arrays/a.zarr"), mode="w", shape=(100, 100), chunks=(30, 30), dtype="i8"
    )
    array[:] = numbers
    save_file({"weight": numbers.astype("f4")}, root / "models/m.safetensors")


def test_examples(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    monkeypatch.setenv("HF_HOME", str(tmp_path))
    # No hub is asked for anything, but URLs of other file systems are read.
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    monkeypatch.setenv("HF_DATASETS_OFFLINE", "0")
    monkeypatch.setenv("HF_UPDATE_DOWNLOAD_COUNTS", "0")
    write_all(cluster.root)
    s3 = cluster.s3.client()
    s3.upload_file(str(cluster.root / "tables/0.parquet"), "bucket", "tables/0.parquet")
    cluster.settle()
    cluster.command("load", "/models", "/images")

    space: dict[str, Any] = {}
    blocks = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert len(blocks) > 10
    for block in blocks:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            exec(compile(block, str(PAGE), "exec"), space)
        check(space, block)


def check(space: dict[str, Any], block: str) -> None:
    """Compare what an example made."""
    made = {
        "client.read_many(paths[:64])": lambda v: (
            v["batch"] == [b"%d" % i * 1000 for i in range(3)]
        ),
        "class Images": lambda v: [s[:1] for s in v["samples"]] == [b"2", b"0", b"1"],
        "pread_into": lambda v: v["n"] == 1024 and v["buffer"][8:108] == v["part"],
        "import pandas": lambda v: v["frame"]["x"].sum() == 499_500 and len(v["texts"]) == 5,
        "import pyarrow": lambda v: v["table"].num_rows == 10 and v["group"]["x"][0].as_py() == 100,
        "import duckdb": lambda v: v["total"] == [(1_999_000,)],
        "import zarr": lambda v: (v["corner"][1] == np.arange(100, 110)).all(),
        "import datasets": lambda v: sorted(v["texts"]["text"]) == ["a"] * 5 + ["b"] * 5,
        "import webdataset": lambda v: v["keys"] == ["sample0", "sample1"],
        "import safe_open": lambda v: v["weight"][99, 99] == 9999,
        "client.create": lambda v: v["client"].read("/out/run/log.1") == b"begun\nepoch 1\n",
        "to_parquet": lambda v: (
            pd.read_parquet("millrace:///out/t.parquet").equals(v["frame"])
            and v["fs"].cat("/out/set/count.txt") == b"1000\n"
            and v["ones"][:].sum() == 100
        ),
        "s3://bucket": lambda v: v["frame"]["x"].sum() == 499_500,
    }
    (wanted,) = [what for name, what in made.items() if name in block]
    assert wanted(space), block
