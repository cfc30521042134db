"""The gateway answers boto3 as the origin does. TestLikeTheOrigin runs this.

The bucket "bucket" is bound whole, of "second" only team/x, and "far" is on another server.
"alias" is a name for second/team/x/aliased.
"""

import hashlib
import os
import random
import urllib.error
import urllib.request

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

ENV = os.environ
CONFIG = Config(retries={"total_max_attempts": 1})
PART = 5 << 20
DESCRIBED = {
    "ContentType": "text/html",
    "ContentEncoding": "gzip",
    "ContentLanguage": "de",
    "ContentDisposition": 'attachment; filename="a b"',
    "CacheControl": "max-age=5",
    "Metadata": {"owner": "ann", "mtime": "1580608922.5"},
}

s3 = boto3.client("s3", config=CONFIG)
other_host = boto3.client("s3", endpoint_url=ENV["OTHER_HOST"], config=CONFIG)
origin = boto3.client(
    "s3",
    endpoint_url=ENV["ORIGIN"],
    aws_access_key_id=ENV["ORIGIN_KEY"],
    aws_secret_access_key=ENV["ORIGIN_SECRET"],
    config=CONFIG,
)


@pytest.fixture
def at(request):
    return {"Bucket": "bucket", "Key": f"{request.node.name}/a b+%41&<ü"}


def answer(call, **arguments):
    """Return what a program sees of an answer."""
    try:
        got = call(**arguments)
    except ClientError as e:
        return e.response["ResponseMetadata"]["HTTPStatusCode"]
    if "Body" in got:
        got["Body"] = hashlib.md5(got["Body"].read()).hexdigest()
    got.get("Metadata", {}).pop("millrace-draft", None)
    for name in ("ResponseMetadata", "AcceptRanges", "TagCount"):
        got.pop(name, None)
    if got.get("StorageClass") == "STANDARD":
        del got["StorageClass"]
    return got


def same(operation, **arguments):
    got = answer(getattr(s3, operation), **arguments)
    assert got == answer(getattr(origin, operation), **arguments)
    return got


def described(client, **at):
    head = answer(client.head_object, **at)
    return {name: head.get(name) for name in DESCRIBED}


def tags(client, **at):
    return {tag["Key"]: tag["Value"] for tag in client.get_object_tagging(**at)["TagSet"]}


def listed(client, prefix, bucket="bucket", **options):
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix, **options)
    names = []
    for page in pages:
        names += [o["Key"] for o in page.get("Contents", [])]
        names += [p["Prefix"] + "*" for p in page.get("CommonPrefixes", [])]
    return sorted(names)


def upload(client, at, chunks, **options):
    upload = {**at, "UploadId": client.create_multipart_upload(**at, **options)["UploadId"]}
    parts = []
    for number, data in enumerate(chunks, 1):
        part = client.upload_part(**upload, PartNumber=number, Body=data)
        parts.append({"PartNumber": number, "ETag": part["ETag"]})
        if "ChecksumAlgorithm" in options:
            parts[-1]["ChecksumCRC32"] = part["ChecksumCRC32"]
    return upload, {"Parts": parts}


@pytest.mark.parametrize("how", ["list_objects_v2", "list_object_versions"])
def test_a_list_is_never_ahead_of_a_get(at, how):
    added, replaced, removed = ({**at, "Key": at["Key"] + name} for name in ("/new/a", "/b", "/c"))
    origin.put_object(**replaced, Body=b"old")
    origin.put_object(**removed, Body=b"old")
    for client in (s3, other_host):
        assert listed(client, at["Key"] + "/", Delimiter="/") == [replaced["Key"], removed["Key"]]
        assert answer(client.get_object, **added) == 404
        assert client.get_object(**replaced)["Body"].read() == b"old"
        assert client.get_object(**removed)["Body"].read() == b"old"
    origin.put_object(**added, Body=b"new")
    origin.put_object(**replaced, Body=b"new")
    origin.delete_object(**removed)
    getattr(s3, how)(Bucket="bucket", Prefix=at["Key"])
    for client in (other_host, s3):
        assert client.get_object(**added)["Body"].read() == b"new"
        assert client.get_object(**replaced)["Body"].read() == b"new"
        assert how == "list_object_versions" or answer(client.get_object, **removed) == 404


def test_a_new_key_is_found_without_a_list():
    origin.put_object(Bucket="bucket", Key="table/first")
    assert listed(s3, "table/", Delimiter="/") == ["table/first"]
    origin.put_object(Bucket="bucket", Key="table/second", Body=b"new")
    assert s3.get_object(Bucket="bucket", Key="table/second")["Body"].read() == b"new"


@pytest.mark.parametrize("writer", [origin, s3], ids=["origin", "gateway"])
@pytest.mark.parametrize("size", [0, 3])
def test_metadata_and_checksums(at, writer, size):
    at = {**at, "Key": f"{at['Key']}{size}"}
    writer.put_object(**at, Body=b"x" * size, ChecksumAlgorithm="SHA256", **DESCRIBED)
    assert "ChecksumSHA256" in same("get_object", **at)
    assert "ChecksumSHA256" in same("head_object", **at, ChecksumMode="ENABLED")
    assert "ChecksumSHA256" not in same("head_object", **at)
    assert described(s3, **at) == DESCRIBED
    if size:
        same("get_object", **at, Range="bytes=1-1", ResponseContentType="text/plain")


def test_metadata_changes_with_the_same_bytes(at):
    for number in range(3):  # within one second, mostly
        s3.put_object(**at, Body=b"same", Metadata={"put": str(number)})
        assert s3.get_object(**at)["Metadata"] == {"put": str(number)}
        s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", Metadata={"copy": "1"})
        assert s3.get_object(**at)["Metadata"] == {"copy": "1"}
    s3.put_object(**at, Body=b"typed", ContentType="text/html")
    s3.put_object(**at, Body=b"untyped")
    assert origin.head_object(**at)["ContentType"] == "binary/octet-stream"


@pytest.mark.parametrize("to", ["bucket/copy", "second/team/x/copy", "far/copy"])
def test_a_copy_keeps_what_s3_keeps(at, to):
    target = dict(zip(("Bucket", "Key"), to.split("/", 1), strict=True))
    origin.put_object(**at, Body=b"data", Tagging="a%20b=c", **DESCRIBED)
    s3.copy_object(**target, CopySource=at, ContentType="not/used")
    assert (described(s3, **target), tags(s3, **target)) == (DESCRIBED, {"a b": "c"})
    replaced = {"MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE", "Tagging": "d=e"}
    s3.copy_object(**target, CopySource=at, Metadata={"new": "1"}, **replaced)
    got = s3.get_object(**target)
    assert (got["Body"].read(), got["Metadata"]) == (b"data", {"new": "1"})
    assert tags(s3, **target) == {"d": "e"} and "ContentLanguage" not in got


def test_a_copy_by_parts_from_another_server(at):
    source, data = {"Bucket": "far", "Key": "large"}, random.randbytes(9 << 20)
    s3.put_object(**source, Body=data)
    s3.copy(source, **at)
    assert origin.get_object(**at)["Body"].read() == data


def test_etag_of_a_large_put(at):
    data = random.randbytes(17 << 20)
    etag = s3.put_object(**at, Body=data, IfNoneMatch="*")["ETag"]
    assert etag == origin.head_object(**at)["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'


def test_an_upload_is_the_clients_own(at):
    chunks = [random.randbytes(PART + 1), random.randbytes(PART), b"end"]
    begun, parts = upload(s3, at, chunks, ChecksumAlgorithm="CRC32", Tagging="a=b", **DESCRIBED)
    assert [p["Size"] for p in origin.list_parts(**begun)["Parts"]] == [len(c) for c in chunks]
    uploads = other_host.list_multipart_uploads(Bucket="bucket", Prefix=at["Key"])["Uploads"]
    assert [u["UploadId"] for u in uploads] == [begun["UploadId"]]
    assert answer(other_host.head_object, **at) == 404
    done = other_host.complete_multipart_upload(**begun, MultipartUpload=parts)
    sums = b"".join(hashlib.md5(chunk).digest() for chunk in chunks)
    assert done["ETag"] == f'"{hashlib.md5(sums).hexdigest()}-3"'
    assert done["Location"].startswith(ENV["OTHER_HOST"])
    assert (described(other_host, **at), tags(s3, **at)) == (DESCRIBED, {"a": "b"})
    same("head_object", **at, ChecksumMode="ENABLED")
    same("get_object_attributes", **at, ObjectAttributes=["ETag", "ObjectSize", "ObjectParts"])
    for number, chunk in enumerate(chunks, 1):
        part = s3.get_object(**at, PartNumber=number)
        assert (part["Body"].read(), part["PartsCount"]) == (chunk, 3)
    assert answer(s3.get_object, **at, PartNumber=4) == 416


def test_a_completion_keeps_its_condition(at):
    begun, parts = upload(s3, at, [b"mine"])
    origin.put_object(**at, Body=b"theirs")
    for condition in ({"IfNoneMatch": "*"}, {"IfMatch": '"other"'}):
        assert answer(s3.complete_multipart_upload, **begun, MultipartUpload=parts, **condition) == 412
    assert s3.get_object(**at)["Body"].read() == b"theirs"
    s3.abort_multipart_upload(**begun)
    assert answer(s3.upload_part, **begun, PartNumber=1, Body=b"late") == 404


def test_options_of_a_put(at):
    options = {"Tagging": "team=a", "StorageClass": "REDUCED_REDUNDANCY"}
    s3.put_object(**at, Body=b"x", **options)
    origin.put_object(Bucket="bucket", Key="direct", Body=b"x", **options)
    wanted = origin.list_objects_v2(Bucket="bucket", Prefix="direct")["Contents"][0]["StorageClass"]
    found = s3.list_objects_v2(Bucket="bucket", Prefix=at["Key"])["Contents"][0]["StorageClass"]
    assert found == wanted and tags(origin, **at) == {"team": "a"}
    same("head_object", **at)
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "Key", "Value": "a b"}]})
    assert tags(s3, **at) == tags(origin, **at) == {"Key": "a b"}
    s3.delete_object_tagging(**at)
    assert tags(origin, **at) == {}
    encrypted = {**at, "Body": b"y", "ServerSideEncryption": "AES256"}
    ours, theirs = answer(s3.put_object, **encrypted), answer(origin.put_object, **encrypted)
    assert isinstance(ours, dict) == isinstance(theirs, dict)


def test_markers():
    markers = ["m/", "m/empty/", "m/full/"]
    s3.put_object(Bucket="bucket", Key="m/full/f")
    s3.put_object(Bucket="bucket", Key="m/plain/f")
    for key in markers:
        s3.put_object(Bucket="bucket", Key=key, Metadata={"mode": "493"})
    assert set(markers) <= set(listed(s3, "m/"))
    for prefix in ("m", "m/", "m/e", "m/empty/", "m/plain/"):
        for options in ({}, {"Delimiter": "/"}, {"Delimiter": "/"}, {"Delimiter": "t"}):
            want = listed(origin, prefix, **options)
            for size in (1, 1000):
                assert listed(s3, prefix, MaxKeys=size, **options) == want, (prefix, options, size)
    assert s3.head_object(Bucket="bucket", Key="m/empty/")["Metadata"] == {"mode": "493"}
    assert answer(s3.head_object, Bucket="bucket", Key="m/plain/") == 404
    s3.delete_objects(Bucket="bucket", Delete={"Objects": [{"Key": k} for k in listed(s3, "m/")]})
    assert listed(origin, "m/") == listed(s3, "m/") == listed(s3, "m/", Delimiter="/") == []


def test_markers_above_the_bound_prefix():
    for key in ("team/", "team/x/", "team/x/set/"):
        s3.put_object(Bucket="second", Key=key)
    assert {"team/", "team/x/set/"} & set(listed(origin, "", "second")) == {"team/x/set/"}
    for key, body in (("team/y/", b""), ("te/", b""), ("team/", b"bytes")):
        assert answer(s3.put_object, Bucket="second", Key=key, Body=body) in (400, 403)


def test_a_bucket_of_another_name():
    at = {"Bucket": "alias", "Key": "d/a b"}
    begun, parts = upload(s3, at, [b"x"])
    for page in (s3.list_parts(**begun), s3.complete_multipart_upload(**begun, MultipartUpload=parts)):
        assert {name: page[name] for name in at} == at
    s3.put_object(Bucket="alias", Key="d/c")
    assert origin.head_object(Bucket="second", Key="team/x/aliased/d/a b")["ContentLength"] == 1
    for after, keys in (("", ["d/a b", "d/c"]), ("d/b", ["d/c"]), ("e", [])):
        page = s3.list_object_versions(Bucket="alias", Prefix="d/", KeyMarker=after)
        assert [version["Key"] for version in page.get("Versions", [])] == keys


def test_presigned_by_default(at):
    def fetch(url, data=None, method="GET"):
        request = urllib.request.Request(url, data, method=method)
        if data:
            request.add_header("Content-Type", "a/b")
        try:
            return urllib.request.urlopen(request).read()
        except urllib.error.HTTPError as e:
            return e.code

    put = s3.generate_presigned_url("put_object", {**at, "ContentType": "a/b", "Metadata": {"a": "b"}})
    assert "AWSAccessKeyId=" in put and fetch(put, b"mine", "PUT") == b""
    assert origin.head_object(**at)["Metadata"]["a"] == "b"
    get = s3.generate_presigned_url("get_object", {**at, "ResponseContentType": "text/x y"})
    assert fetch(get) == b"mine"
    expired = s3.generate_presigned_url("get_object", dict(at), ExpiresIn=-2)
    for url in (expired, get + "&tagging", get.replace("?", "x?"), get.replace("Expires=", "Expires=1")):
        assert fetch(url) == 403
    assert fetch(put + "&x-amz-copy-source=bucket/direct", b"x", "PUT") == 403
    assert fetch(get, method="DELETE") == 403


def test_versions(at):  # the last one, since it changes the bucket
    same("get_bucket_versioning", Bucket="bucket")
    enabled = {"Bucket": "bucket", "VersioningConfiguration": {"Status": "Enabled"}}
    if not isinstance(answer(origin.put_bucket_versioning, **enabled), dict):
        s3.put_object(**at, Body=b"only")
        assert s3.get_object(**at, VersionId="null")["Body"].read() == b"only"
        return
    assert same("get_bucket_versioning", Bucket="bucket") == {"Status": "Enabled"}
    old, new = (origin.put_object(**at, Body=data)["VersionId"] for data in (b"old", b"new"))
    versions = s3.list_object_versions(Bucket="bucket", Prefix=at["Key"])["Versions"]
    assert [(v["Key"], v["VersionId"]) for v in versions] == [(at["Key"], new), (at["Key"], old)]
    assert same("get_object", **at, VersionId=new)["VersionId"] == new
    same("head_object", **at, VersionId=old)
    assert answer(s3.get_object, **at, VersionId=old) == 501
    source = {**at, "VersionId": old}
    assert answer(s3.copy_object, Bucket="bucket", Key="restored", CopySource=source) == 501
    s3.delete_object(**at)
    assert s3.list_object_versions(Bucket="bucket", Prefix=at["Key"])["DeleteMarkers"]
    assert answer(other_host.get_object, **at) == 404
