"""Threads that share one file of fsspec."""

from concurrent.futures import ThreadPoolExecutor

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq

from conftest import Cluster
from millrace.fs import MillraceFileSystem


def test_a_read_begins_where_its_thread_has_sought(cluster: Cluster) -> None:
    (cluster.fresh / "letters").write_bytes(b"abcdefghij\nklm\n")
    with MillraceFileSystem().open("/fresh/letters") as f, ThreadPoolExecutor(1) as other:
        f.seek(2)
        other.submit(f.seek, 6).result()
        assert (f.tell(), other.submit(f.tell).result()) == (2, 6)
        assert f.read(2) == b"cd"
        assert other.submit(f.read, 2).result() == b"gh"

        # A stream that passes from thread to thread.
        f.seek(1)
        assert other.submit(f.read, 2).result() == b"bc"
        assert f.read(2) == b"de"
        assert other.submit(f.readline).result() == b"fghij\n"
        assert list(f) == [b"klm\n"]


def test_threaded_readers_get_right_sums(cluster: Cluster) -> None:
    rows = 400_000
    table, total = pa.table({"x": np.arange(rows)}), rows * (rows - 1) // 2
    plain = {"compression": "none", "use_dictionary": False, "write_statistics": False}
    pq.write_table(table, cluster.fresh / "sums.parquet", row_group_size=2_000, **plain)
    pyarrow.csv.write_csv(table, cluster.fresh / "sums.csv")
    fs = MillraceFileSystem()
    with duckdb.connect(config={"threads": 4, "autoinstall_known_extensions": False}) as db:
        db.register_filesystem(fs)
        for name in ["sums.parquet"] * 10 + ["sums.csv"]:
            assert db.sql(f"SELECT sum(x) FROM 'millrace:///fresh/{name}'").fetchall() == [(total,)]
    with fs.open("/fresh/sums.parquet") as f:
        assert pq.read_table(f, use_threads=True).equals(table)
    with fs.open("/fresh/sums.csv") as f:
        assert pyarrow.csv.read_csv(f, pyarrow.csv.ReadOptions(block_size=1 << 16)).equals(table)
