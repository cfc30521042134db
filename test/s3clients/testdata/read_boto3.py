"""boto3: objects, ranges, the transfer manager, lists, presigned URLs, errors."""

import io
import urllib.request

import boto3
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError
from common import BUCKET, LARGE, OBJECTS, check

s3 = boto3.client("s3")
assert BUCKET in [b["Name"] for b in s3.list_buckets()["Buckets"]]
s3.head_bucket(Bucket=BUCKET)

for key in OBJECTS:
    if not key.startswith("many/"):
        check(key, s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
        assert s3.head_object(Bucket=BUCKET, Key=key)["ContentLength"] == OBJECTS[key][0]

parallel = TransferConfig(multipart_threshold=1 << 20, multipart_chunksize=1 << 20, max_concurrency=8)
out = io.BytesIO()
s3.download_fileobj(BUCKET, LARGE, out, Config=parallel)
check(LARGE, out.getvalue())

whole = s3.get_object(Bucket=BUCKET, Key=LARGE, ChecksumMode="ENABLED")["Body"].read()
part = s3.get_object(Bucket=BUCKET, Key=LARGE, Range="bytes=1000-1999")
assert part["Body"].read() == whole[1000:2000] and part["ContentRange"] == f"bytes 1000-1999/{len(whole)}"

for operation in "list_objects", "list_objects_v2":
    pages = s3.get_paginator(operation)
    for size in 1000, 100:
        keys = [o["Key"] for p in pages.paginate(Bucket=BUCKET, PaginationConfig={"PageSize": size}) for o in p.get("Contents", [])]
        assert keys == sorted(OBJECTS, key=str.encode), f"{operation}: {len(keys)} keys of {len(OBJECTS)}"
    seen = [p["Prefix"] for page in pages.paginate(Bucket=BUCKET, Delimiter="/", PaginationConfig={"PageSize": 1}) for p in page.get("CommonPrefixes", [])]
    assert seen == sorted({k.split("/")[0] + "/" for k in OBJECTS}), seen

keys = [o.key for o in boto3.resource("s3").Bucket(BUCKET).objects.filter(Prefix="tree/b/")]
assert keys == ["tree/b/1", "tree/b/2", "tree/b/c/3"], keys

signed = boto3.client("s3", config=Config(signature_version="s3v4"))
for key in "data/ten", "odd/plus+plus", "odd/with space":
    url = signed.generate_presigned_url("get_object", Params={"Bucket": BUCKET, "Key": key}, ExpiresIn=60)
    check(key, urllib.request.urlopen(url).read())


def code(call, **arguments):
    try:
        call(Bucket=BUCKET, **arguments)
    except ClientError as e:
        return e.response["Error"]["Code"]


assert code(s3.get_object, Key="missing") == "NoSuchKey"
assert code(s3.head_object, Key="missing") == "404"
assert code(s3.put_object, Key="new", Body=b"x") == "AccessDenied"
assert code(s3.delete_object, Key=LARGE) == "AccessDenied"
assert code(s3.get_object, Key=LARGE, IfMatch='"x"') == "PreconditionFailed"
assert code(s3.get_object_acl, Key=LARGE) == "NotImplemented"
