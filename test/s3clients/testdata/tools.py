"""rclone, the aws command and deltalake work through the gateway. TestTools runs this."""

import os
import random
import subprocess

import boto3
import pyarrow as pa
from deltalake import DeltaTable, write_deltalake

ENV = os.environ
origin = boto3.client(
    "s3",
    endpoint_url=ENV["ORIGIN"],
    aws_access_key_id=ENV["ORIGIN_KEY"],
    aws_secret_access_key=ENV["ORIGIN_SECRET"],
)


def run(program, *arguments, stdin=b""):
    # The provider decides what rclone verifies; for this one, all ETags.
    remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true"}
    remote["ENDPOINT"] = ENV["AWS_ENDPOINT_URL_S3"]
    env = {**ENV, **{f"RCLONE_CONFIG_GW_{name}": value for name, value in remote.items()}}
    command = [ENV[f"PROGRAM_{program}"], *arguments]
    done = subprocess.run(command, env=env, input=stdin, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def test_rclone(tmp_path):
    def rclone(*arguments, **options):
        limits = ["--retries=1", "--low-level-retries=1", "--s3-upload-cutoff=20M"]
        return run("rclone", *limits, *arguments, **options)

    files = {"small.json": b"{}", "single": random.randbytes(17 << 20)}
    files["parts"] = random.randbytes(21 << 20)
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
        os.utime(tmp_path / name, (1580608922, 1580608922))
    rclone("sync", tmp_path, "gw:bucket/rclone")
    before = {name: origin.head_object(Bucket="bucket", Key=f"rclone/{name}") for name in files}
    assert all(head["Metadata"]["mtime"] == "1580608922" for head in before.values())
    rclone("check", "--download", tmp_path, "gw:bucket/rclone")
    unchanged = rclone("sync", "--combined=-", tmp_path, "gw:bucket/rclone").decode()
    assert sorted(unchanged.splitlines()) == sorted(f"= {name}" for name in files)
    rclone("move", "gw:bucket/rclone", "gw:bucket/moved")
    for name, head in before.items():
        moved = origin.head_object(Bucket="bucket", Key=f"moved/{name}")
        assert (moved["ContentType"], moved["Metadata"]["mtime"]) == (head["ContentType"], "1580608922")
    rclone("rcat", "gw:bucket/stream", stdin=files["parts"])
    assert rclone("cat", "gw:bucket/stream") == files["parts"]


def test_aws(tmp_path):
    kept = {"ContentType": "text/html", "Metadata": {"owner": "ann"}, "Tagging": "team=a"}
    files = {"small": b"old", "large": random.randbytes(20 << 20)}
    for name, data in files.items():
        origin.put_object(Bucket="bucket", Key=f"aws/{name}", Body=data, **kept)
    run("aws", "s3", "sync", "s3://bucket/aws", tmp_path)
    files["small"] = b"newer"
    origin.put_object(Bucket="bucket", Key="aws/small", Body=files["small"], **kept)
    run("aws", "s3", "sync", "s3://bucket/aws", tmp_path)
    assert {name: (tmp_path / name).read_bytes() for name in files} == files
    run("aws", "s3", "mv", "--recursive", "s3://bucket/aws", "s3://bucket/there")
    for name, data in files.items():
        at = {"Bucket": "bucket", "Key": f"there/{name}"}
        got = origin.get_object(**at)
        assert (got["ContentType"], got["Metadata"]["owner"]) == ("text/html", "ann")
        assert got["Body"].read() == data
        assert origin.get_object_tagging(**at)["TagSet"] == [{"Key": "team", "Value": "a"}]
    run("aws", "s3", "cp", tmp_path / "large", "s3://bucket/uploaded")
    assert run("aws", "s3", "cp", "s3://bucket/uploaded", "-") == files["large"]


def test_deltalake():
    """Two writers take turns, of which one goes to the origin."""
    uri, plain = "s3://bucket/table", {"AWS_ALLOW_HTTP": "true"}
    gateway = {**plain, "AWS_ENDPOINT_URL": ENV["AWS_ENDPOINT_URL_S3"]}
    direct = {**plain, "AWS_ENDPOINT_URL": ENV["ORIGIN"], "AWS_ENDPOINT_URL_S3": ENV["ORIGIN"]}
    direct |= {"AWS_ACCESS_KEY_ID": ENV["ORIGIN_KEY"], "AWS_SECRET_ACCESS_KEY": ENV["ORIGIN_SECRET"]}
    for number, options in enumerate([gateway, direct] * 3):
        write_deltalake(uri, pa.table({"x": [number]}), mode="append", storage_options=options)
        rows = DeltaTable(uri, storage_options=gateway).to_pyarrow_table()["x"].to_pylist()
        assert sorted(rows) == list(range(number + 1))
