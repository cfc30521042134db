"""boto3, the aws command and pyarrow write through the gateway. TestWritingPrograms runs this."""

import base64
import hashlib
import io
import os
import random
import subprocess
import sys
import urllib.error
import urllib.request
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import boto3
import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import ClientError

ENV = os.environ
CONFIG = Config(retries={"total_max_attempts": 1}, signature_version="s3v4")
PART = 5 << 20

s3 = boto3.client("s3", config=CONFIG)
origin = boto3.client(
    "s3",
    endpoint_url=ENV["ORIGIN"],
    aws_access_key_id=ENV["ORIGIN_KEY"],
    aws_secret_access_key=ENV["ORIGIN_SECRET"],
)


@pytest.fixture(params=["bucket", "directory"])
def at(request):
    """A key of this test, in each kind of under-store."""
    return {"Bucket": request.param, "Key": f"{request.node.originalname}/a b+%41&<ü"}


def stored(at):
    """Return what the under-store has, without Millrace; None if nothing."""
    try:
        if at["Bucket"] == "directory":
            return Path(ENV["DIRECTORY"], at["Key"]).read_bytes()
        return origin.get_object(**at)["Body"].read()
    except (FileNotFoundError, origin.exceptions.NoSuchKey):
        return None


def code(call, **arguments):
    try:
        call(**arguments)
    except ClientError as e:
        return e.response["Error"]["Code"]
    return "OK"


def b64(digest):
    return base64.b64encode(digest).decode()


def keys(bucket, prefix):
    return [o["Key"] for o in s3.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])]


def begin(at, **options):
    return {**at, "UploadId": s3.create_multipart_upload(**at, **options)["UploadId"]}


def send(upload, number, data):
    part = s3.upload_part(**upload, PartNumber=number, Body=data)
    return {"PartNumber": number, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}


def complete(upload, parts, **options):
    return code(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}, **options)


def test_put_and_delete(at):
    assert code(s3.head_object, **at) == "404"
    for size in (3, 0, 3, (2 << 20) + 1):
        data = random.randbytes(size)
        etag = s3.put_object(**at, Body=data)["ETag"]
        assert stored(at) == data == s3.get_object(**at, IfMatch=etag)["Body"].read()
    assert code(s3.put_object, Bucket=at["Bucket"], Key=at["Key"] + "/x") == "ObjectParentIsFile"
    for _ in range(2):
        s3.delete_object(**at)
        assert stored(at) is None and code(s3.head_object, **at) == "404"


def test_chunks_with_trailers_and_headers():
    tls, sent = boto3.client("s3", endpoint_url=ENV["WITH_TLS"], config=CONFIG), []
    tls.meta.events.register("before-send", lambda request, **_: sent.append(request.headers))
    at = {"Bucket": "bucket", "Key": "chunks"}
    kept = {"ContentType": "text/csv", "ContentEncoding": "gzip", "CacheControl": "no-cache"}
    for size in (1_500_000, 9_000_000):
        data = random.randbytes(size)
        sent.clear()
        tls.upload_fileobj(io.BytesIO(data), **at, ExtraArgs={**kept, "Metadata": {"a": "b"}})
        head = origin.head_object(**at)
        assert any("X-Amz-Trailer" in headers for headers in sent) and stored(at) == data
        assert {name: head[name] for name in kept} == kept and head["Metadata"]["a"] == "b"


def test_a_directory_refuses_headers_that_it_would_lose():
    at = {"Bucket": "directory", "Key": "described"}
    s3.put_object(Bucket="bucket", Key="described", Body=b"x", Metadata={"license": "cc-by"})
    for headers in ({"Metadata": {"license": "cc-by"}}, {"ContentEncoding": "gzip"}):
        assert code(s3.put_object, **at, Body=b"x", **headers) == "NotImplemented"
        assert code(s3.create_multipart_upload, **at, **headers) == "NotImplemented"
    assert code(s3.copy_object, **at, CopySource="bucket/described") == "NotImplemented"
    assert stored(at) is None
    s3.put_object(**at, Body=b"x", Metadata={"mtime": "1"}, ContentType="a/b")  # as rclone does
    assert stored(at) == b"x"


def test_a_recursive_delete_follows_no_link():
    root = Path(ENV["DIRECTORY"], "linked")
    for name in ("runs/log", "models/7/deep/weights"):
        s3.put_object(Bucket="directory", Key=f"linked/{name}", Body=b"x")
    (root / "runs/latest").symlink_to("../models/7")
    found = keys("directory", "linked/runs/")
    assert found == ["linked/runs/latest/deep/weights", "linked/runs/log"]
    answer = s3.delete_objects(Bucket="directory", Delete={"Objects": [{"Key": k} for k in found]})
    assert [(e["Key"], e["Code"]) for e in answer["Errors"]] == [(found[0], "ObjectParentIsLink")]
    assert (root / "models/7/deep/weights").exists() and not (root / "runs/log").exists()


def test_refusals_change_nothing(at):
    s3.put_object(**at, Body=b"old")
    for want, options in [
        ("BadDigest", {"ContentMD5": b64(hashlib.md5(b"other").digest())}),
        ("BadDigest", {"ChecksumSHA1": b64(hashlib.sha1(b"other").digest())}),
        ("BadDigest", {"ChecksumCRC64NVME": b64(bytes(8))}),
        ("InvalidDigest", {"ContentMD5": "short"}),
        ("NotImplemented", {"ObjectLockLegalHoldStatus": "ON"}),
        ("NotImplemented", {"WriteOffsetBytes": 3}),
    ]:
        assert code(s3.put_object, **at, Body=b"new", **options) == want
    if at["Bucket"] == "directory":
        for options in ({"ServerSideEncryption": "aws:kms"}, {"Tagging": "a=b"}):
            assert code(s3.put_object, **at, Body=b"new", **options) == "NotImplemented"
        assert code(s3.put_object_tagging, **at, Tagging={"TagSet": []}) == "NotImplemented"
        assert code(s3.delete_object_tagging, **at) == "NotImplemented"
    assert code(s3.delete_object, **at, VersionId="7") == "NotImplemented"
    damaging = boto3.client("s3", config=CONFIG)
    damaging.meta.events.register(
        "before-send", lambda request, **_: setattr(request, "body", b"now")
    )
    assert code(damaging.put_object, **at, Body=b"new") == "XAmzContentSHA256Mismatch"
    keyless = boto3.client("s3", endpoint_url=ENV["WITHOUT_KEYS"], config=CONFIG)
    assert code(keyless.put_object, **at) == code(keyless.delete_object, **at) == "AccessDenied"
    assert stored(at) == b"old"


def test_presigned(at):
    url = s3.generate_presigned_url("put_object", dict(at))
    urllib.request.urlopen(urllib.request.Request(url, b"mine", method="PUT"))
    with pytest.raises(urllib.error.HTTPError, match="403"):
        unsigned = {"x-amz-copy-source": "bucket/chunks"}
        urllib.request.urlopen(urllib.request.Request(url, b"", unsigned, method="PUT"))
    assert stored(at) == b"mine"


def test_presigned_as_by_javascript(at):
    def put(checksum):
        url = s3.generate_presigned_url("put_object", dict(at)).partition("?")[0]
        request = AWSRequest("PUT", f"{url}?x-amz-checksum-crc32={quote(checksum)}")
        S3SigV4QueryAuth(boto3.Session().get_credentials(), "s3", s3.meta.region_name).add_auth(request)
        urllib.request.urlopen(urllib.request.Request(request.url, b"mine", method="PUT"))

    with pytest.raises(urllib.error.HTTPError, match="400"):
        put("AAAAAQ==")
    put("AAAAAA==")
    assert stored(at) == b"mine"


def test_conditions(at):
    def race(tag, **condition):
        bodies = [tag * i for i in range(1, 7)]
        with ThreadPoolExecutor(6) as threads:
            got = list(
                threads.map(lambda b: code(s3.put_object, **at, Body=b, **condition), bodies)
            )
        assert sorted(got) == ["OK"] + ["PreconditionFailed"] * 5
        assert stored(at) == bodies[got.index("OK")]
        return s3.head_object(**at)["ETag"]

    assert code(s3.put_object, **at, IfMatch='"none"') == "NoSuchKey"
    first = race(b"a", IfNoneMatch="*")
    second = race(b"b", IfMatch=first)
    assert code(s3.put_object, **at, IfNoneMatch=second) == "PreconditionFailed"
    second = s3.put_object(**at, Body=b"c", IfNoneMatch=first)["ETag"]
    assert code(s3.delete_object, **at, IfMatch=first) == "PreconditionFailed"
    s3.delete_object(**at, IfMatch=second)
    assert stored(at) is None


def test_conditions_are_those_of_the_origin():
    at = {"Bucket": "bucket", "Key": "changed"}
    s3.put_object(**at, Body=b"1")
    cached = s3.head_object(**at)["ETag"]
    origin.put_object(**at, Body=b"2")
    assert code(s3.put_object, **at, IfMatch=cached) == "PreconditionFailed"
    s3.head_object(**at)
    s3.put_object(**at, Body=b"4", IfMatch=origin.put_object(**at, Body=b"3")["ETag"])
    s3.head_object(**at)
    origin.delete_object(**at)
    s3.put_object(**at, Body=b"5", IfNoneMatch="*")
    assert stored(at) == b"5"


def test_staged_parts_in_any_order_and_again():
    at = {"Bucket": "directory", "Key": "staged/a b+%41&<ü"}
    old = s3.put_object(**at, Body=b"old")["ETag"]
    upload = begin(at, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    replaced, unused = send(upload, 2, b"replaced"), send(upload, 1, b"left out")
    data = {10_000: b"end", 7: random.randbytes(PART + 3), 2: random.randbytes(PART)}
    with ThreadPoolExecutor(3) as threads:
        parts = list(threads.map(lambda n: send(upload, n, data[n]), data))[::-1]
    damaged = {"PartNumber": 7, "Body": b"damaged", "ChecksumCRC32": b64(bytes(4))}
    assert code(s3.upload_part, **upload, **damaged) == "BadDigest"
    pages = s3.get_paginator("list_parts").paginate(**upload, MaxParts=3)
    assert list(pages.search("Parts[].Size")) == [8, PART, PART + 3, 3]

    assert complete(upload, parts[::-1]) == "InvalidPartOrder"
    assert complete(upload, [replaced]) == "InvalidPart"
    assert complete(upload, [{**unused, "ChecksumCRC32": b64(bytes(4))}]) == "InvalidPart"
    assert complete(upload, [unused, *parts]) == "EntityTooSmall"
    assert complete(upload, parts, ChecksumCRC32=b64(bytes(4))) == "BadDigest"
    assert complete(upload, parts, MpuObjectSize=1) == "InvalidRequest"
    assert complete(upload, parts, IfNoneMatch="*") == "PreconditionFailed"
    assert complete({**upload, "Key": "other"}, parts) == "NoSuchUpload"
    assert stored(at) == b"old"

    whole = data[2] + data[7] + data[10_000]
    right = {"ChecksumCRC32": b64(zlib.crc32(whole).to_bytes(4, "big")), "IfMatch": old}
    assert complete(upload, parts, **right) == "OK"
    assert stored(at) == whole == s3.get_object(**at)["Body"].read()
    s3.put_object(**at, Body=b"later")
    assert complete(upload, parts, **right) == "OK" and stored(at) == b"later"
    assert complete(upload, parts[:1]) == "NoSuchUpload"


def test_listing_and_aborting_staged_uploads():
    names = ("a", "a", "d/1", "d/2", "e")
    uploads = [begin({"Bucket": "directory", "Key": f"up/{name}"}) for name in names]

    def listed(what, **options):
        pages = s3.get_paginator("list_multipart_uploads")
        pages = pages.paginate(Bucket="directory", Prefix="up/", MaxUploads=1, **options)
        return [found for found in pages.search(what) if found]

    assert listed("Uploads[].UploadId") == [u["UploadId"] for u in uploads]
    assert listed("CommonPrefixes[].Prefix", Delimiter="/") == ["up/d/"]
    for upload in uploads:
        part = send(upload, 1, b"x")
        s3.abort_multipart_upload(**upload)
        assert complete(upload, [part]) == "NoSuchUpload"
    assert listed("Uploads") == keys("directory", "up/") == []


def test_copy(at):
    source, data = {"Bucket": "bucket", "Key": at["Key"] + " source"}, random.randbytes(9 << 20)
    s3.put_object(**source, Body=data)
    s3.copy(source, **at)  # by parts
    assert stored(at) == data
    etag = s3.put_object(**source, Body=b"small")["ETag"]
    for condition in ({"CopySourceIfMatch": "other"}, {"IfNoneMatch": "*"}):
        assert code(s3.copy_object, **at, CopySource=source, **condition) == "PreconditionFailed"
    assert code(s3.copy_object, **at, CopySource="bucket/none") == "NoSuchKey"
    s3.copy_object(**at, CopySource=source, CopySourceIfMatch=etag)
    assert stored(at) == b"small"


def test_copy_takes_the_newest_version(at):
    source = {"Bucket": "bucket", "Key": at["Key"] + " source"}
    s3.put_object(**source, Body=b"old")
    assert s3.get_object(**source)["Body"].read() == b"old"
    origin.put_object(**source, Body=b"newer")
    s3.copy_object(**at, CopySource=source)
    assert stored(at) == b"newer"


def test_markers_of_a_directory_and_deleting_many():
    bucket, names = "directory", ["m/", "m/a/", "m/a/b/"]
    for name in names:
        s3.put_object(Bucket=bucket, Key=name)
        assert s3.head_object(Bucket=bucket, Key=name)["ContentLength"] == 0
    assert keys(bucket, "m/") == names
    files = [f"m/a/{i}" for i in range(5)]
    for name in files:
        s3.put_object(Bucket=bucket, Key=name)
    s3.delete_object(Bucket=bucket, Key="m/a/")
    assert keys(bucket, "m/") == files
    objects = [{"Key": k} for k in (*names, *files, "m/none", "m//odd")]
    done = s3.delete_objects(Bucket=bucket, Delete={"Objects": objects})
    assert done["Deleted"] == objects[:-1] and [e["Key"] for e in done["Errors"]] == ["m//odd"]
    assert keys(bucket, "m/") == []


def test_aws_command(tmp_path):
    def aws(*arguments):
        subprocess.run([sys.executable, "-m", "awscli", "s3", *arguments], check=True)

    files = {"empty": b"", "large": random.randbytes(9 << 20), "sub/a b": b"small"}
    (tmp_path / "sub").mkdir()
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    aws("sync", tmp_path, "s3://bucket/synced")
    aws("mv", "--recursive", "s3://bucket/synced", "s3://bucket/moved")
    assert {name: stored({"Bucket": "bucket", "Key": f"moved/{name}"}) for name in files} == files
    assert origin.list_objects_v2(Bucket="bucket", Prefix="synced")["KeyCount"] == 0


def test_pyarrow(at):
    import pyarrow as pa
    import pyarrow.dataset as ds
    import pyarrow.parquet as pq
    from pyarrow.fs import FileType, S3FileSystem

    fs, root = S3FileSystem(endpoint_override=ENV["AWS_ENDPOINT_URL_S3"]), at["Bucket"] + "/set"
    fs.create_dir(root)
    assert fs.get_file_info(root).type == FileType.Directory
    options = {"format": "parquet", "filesystem": fs, "partitioning": ["p"]}
    for rows in (10, 1000):
        table = pa.table({"x": range(rows), "p": [i % 2 for i in range(rows)]})
        ds.write_dataset(table, root, existing_data_behavior="delete_matching", **options)
        assert ds.dataset(root, **options).count_rows() == rows
    fs.move(f"{root}/1/part-0.parquet", f"{root}/odd")
    odd = pq.read_table(pa.BufferReader(stored({**at, "Key": "set/odd"})))
    assert odd["x"].to_pylist() == list(range(1, 1000, 2))
    data = random.randbytes(11 << 20)
    with fs.open_output_stream(f"{root}/large") as file:
        file.write(data)
    assert stored({**at, "Key": "set/large"}) == data
