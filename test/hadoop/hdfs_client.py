"""Uses the WebHDFS gateway at HOST:PORT through `hdfs`, and fails at the first wrong result."""

import os
import sys
import tempfile
from pathlib import Path

import hdfs
import pytest

client = hdfs.InsecureClient("http://" + sys.argv[1], user="nobody")
data = os.urandom(3 << 20)
with tempfile.TemporaryDirectory() as temporary:
    local = Path(temporary)
    (local / "up/sub").mkdir(parents=True)
    (local / "up/sub/a b.bin").write_bytes(data)
    (local / "up/day.csv").write_text("rows")
    client.upload("/in", str(local / "up"), n_threads=2)
    client.upload("/in/copy.csv", str(local / "up/day.csv"))
    client.upload("/in/copy.csv", str(local / "up/day.csv"), overwrite=True)
    client.download("/in", str(local / "down"))
    assert (local / "down/sub/a b.bin").read_bytes() == data

with client.write("/in/private", encoding="utf-8", permission="600") as writer:
    writer.write("one")
client.write("/in/private", "two", append=True)
with client.read("/in/private") as reader:
    assert reader.read() == b"onetwo"

statuses = dict(client.list("/in", status=True))
assert statuses["private"]["permission"] == "600"
assert statuses["sub"]["childrenNum"] == 1
assert len({s["fileId"] for s in statuses.values()}) == client.status("/in")["childrenNum"] == 4

with pytest.raises(hdfs.HdfsError, match="already exists"):
    client.write("/in/private", "again")
with pytest.raises(hdfs.HdfsError, match="is non empty"):
    client.delete("/in")
assert client.delete("/in", recursive=True)
with pytest.raises(hdfs.HdfsError, match=r"^File does not exist: /in"):
    client.status("/in")
