"""Uses the WebHDFS gateway at HOST:PORT through fsspec, and fails at the first wrong result."""

import os
import sys

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests

host, port = sys.argv[1].split(":")
fs = fsspec.filesystem("webhdfs", host=host, port=int(port), user="nobody")
data = os.urandom(9 << 20)
with fs.open("/d/a b.bin", "wb") as f:
    for at in range(0, len(data), 1 << 20):
        f.write(data[at : at + (1 << 20)])
assert fs.cat("/d/a b.bin") == data
assert fs.cat_file("/d/a b.bin", 5_000_000, 5_000_010) == data[5_000_000:5_000_010]

table = pa.table({"n": range(1000), "part": [n % 2 for n in range(1000)]})
pq.write_to_dataset(table, "/d/table", partition_cols=["part"], filesystem=fs)
fs.mv("/d/table", "/table")
assert sorted(pq.read_table("/table", filesystem=fs)["n"].to_pylist()) == list(range(1000))
assert fs.ls("/d") == ["/d/a b.bin"]
assert fs.content_summary("/table")["fileCount"] == 2
assert fs.ukey("/d/a b.bin")["length"] == 28


def replace_after_redirect(answer: requests.Response, **_: object) -> None:
    if answer.is_redirect:
        fs.session.hooks["response"].clear()
        fs.pipe("/d/a b.bin", data[::-1])


# fsspec would return the text of the error as the file's bytes.
fs.session.hooks["response"].append(replace_after_redirect)
with pytest.raises(requests.exceptions.ChunkedEncodingError):
    fs.cat("/d/a b.bin")

fs.rm("/d", recursive=True)
with pytest.raises(FileNotFoundError):
    fs.info("/d")
