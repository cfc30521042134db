"""The metadata of objects."""

import pytest

import millrace
from conftest import Cluster
from millrace.fs import MillraceFileSystem


def test_metadata(cluster: Cluster, client: millrace.Client) -> None:
    cluster.out_s3.client().put_object(
        Bucket="out", Key="described/f", Body=b"x", ContentType="a/b", Metadata={"owner": "ann"}
    )
    cluster.command("sync", "/out-s3")
    headers = client.metadata("/out-s3/described/f")
    assert (headers["content-type"], headers["x-amz-meta-owner"]) == ("a/b", "ann")
    fs = MillraceFileSystem(cluster.socket)
    assert fs.metadata("/out-s3/described/f") == {"owner": "ann"}
    assert fs.getxattr("/out-s3/described/f", "owner") == "ann"
    fs.cp("/out-s3/described/f", "/out-s3/described/g")
    assert fs.metadata("/out-s3/described/g") == {"owner": "ann"}
    with pytest.raises(OSError, match="cannot keep the header x-amz-meta-owner"):
        fs.cp("/out-s3/described/f", "/out/described")
    client.write("/out/undescribed", b"x")
    assert client.metadata("/out/undescribed") == client.metadata("/out-s3/described") == {}
    with pytest.raises(FileNotFoundError):
        client.metadata("/out-s3/described/none")
