package e2e_test

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/testenv"
)

// nativeKey is both halves of the key of the S3 gateway.
const nativeKey = "native-key"

func nativeCommands(s *site) {
	s.sh(`export MILLRACE_MASTERS=$2; m=$1 d=/commands
		mkdir -p "$T/tree/a/b"; seq 400000 > "$T/tree/a/long"; : > "$T/tree/empty"; echo odd > "$T/tree/a/b/50% of ü"
		$m put -r "$T/tree" $d/first; diff -r "$T/tree" first
		number=$(stat -c %i first/a); $m mv $d/first $d/tree; test "$(stat -c %i tree/a)" = $number
		$m get -r $d/tree "$T/back"; diff -r "$T/tree" "$T/back"
		test "$($m ls $d/tree | xargs)" = 'a/ empty'
		$m stat -o json $d/tree/a/long | grep -E "\"size\": ?$(stat -c %s "$T/tree/a/long")"
		echo piped | $m put - $d/f; echo other | $m put -n - $d/f || true; test "$(cat f)" = piped
		ln -s tree/a link; $m cat $d/link/long | cmp - "$T/tree/a/long"
		if $m rm -d $d/tree; then exit 1; fi
		$m rm $d/link; test -f tree/a/long; $m rm -r $d/tree $d/f; test -z "$(ls -A)"`, binary, s.up.masters)
}

func nativeLoadAndPin(s *site) {
	cached := func(dir string, files int64) error {
		if u := s.up.cachedBelow("/cache/" + dir); u.Files != files || u.CachedBytes != files*int64(len(longText())) {
			return fmt.Errorf("%s has %+v", dir, u)
		}
		return nil
	}
	s.sh(`mkdir loaded pinned`)
	s.put("loaded/f", longText())
	s.up.run("load", "/cache/loaded")
	s.ok(cached("loaded", 1))
	s.up.run("free", "/cache/loaded")
	s.has("loaded/f", longText())
	s.up.run("pin", "/cache/pinned")
	s.put("pinned/f", longText())
	s.up.run("load", "/cache/pinned")
	s.ok(cached("pinned", 1))
	s.has("pinned/f", longText())
	s.up.run("unpin", "/cache/pinned")
}

func nativeS3(s *site) {
	gateway := &testenv.S3{Endpoint: "http://" + s.up.address("gateway", "s3"), AccessKey: nativeKey, SecretKey: nativeKey, Region: "us-east-1"}
	c, ctx, bucket, meta := gateway.Client(), s.t.Context(), new("native"), map[string]string{"color": "red"}
	has := func(key, want string, etag *string) {
		s.t.Helper()
		head, err := c.HeadObject(ctx, &awss3.HeadObjectInput{Bucket: bucket, Key: &key})
		s.ok(err)
		if *head.ContentType != "text/x-test" || head.Metadata["color"] != "red" || *head.ETag != *etag || *head.ContentLength != int64(len(want)) {
			s.t.Errorf("%s has %d bytes of %s, %v, and the ETag %s, want %s", key, *head.ContentLength, *head.ContentType, head.Metadata, *head.ETag, *etag)
		}
		object, err := c.GetObject(ctx, &awss3.GetObjectInput{Bucket: bucket, Key: &key, IfMatch: etag})
		s.ok(err)
		got, err := io.ReadAll(object.Body)
		s.ok(errors.Join(err, object.Body.Close(), sameText(key, got, want)))
		s.has(key, want)
	}
	for _, key := range []string{"a.txt", "a/b/c", "a/d", "a0", "z"} {
		put, err := c.PutObject(ctx, &awss3.PutObjectInput{Bucket: bucket, Key: &key, Body: strings.NewReader(key), ContentType: new("text/x-test"), Metadata: meta})
		s.ok(err)
		has(key, key, put.ETag)
	}
	if _, err := c.PutObject(ctx, &awss3.PutObjectInput{Bucket: bucket, Key: new("z"), IfNoneMatch: new("*")}); err == nil {
		s.t.Error("If-None-Match replaced an object")
	}
	s.ok(errors.Join(listsKeys(s, c, "", "a.txt a/b/c a/d a0 z"), listsKeys(s, c, "/", "a.txt a/ a0 z")))

	parts := []string{longText(), "the end"}
	upload, err := c.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: bucket, Key: new("parts"), ContentType: new("text/x-test"), Metadata: meta})
	s.ok(err)
	done := make([]types.CompletedPart, len(parts))
	for i, text := range slices.Backward(parts) {
		number := new(int32(i + 1))
		part, err := c.UploadPart(ctx, &awss3.UploadPartInput{Bucket: bucket, Key: upload.Key, UploadId: upload.UploadId, PartNumber: number, Body: strings.NewReader(text)})
		s.ok(err)
		done[i] = types.CompletedPart{PartNumber: number, ETag: part.ETag}
	}
	s.lacks("parts")
	whole, err := c.CompleteMultipartUpload(ctx, &awss3.CompleteMultipartUploadInput{
		Bucket: bucket, Key: upload.Key, UploadId: upload.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: done},
	})
	s.ok(err)
	has("parts", parts[0]+parts[1], whole.ETag)

	copied, err := c.CopyObject(ctx, &awss3.CopyObjectInput{Bucket: bucket, Key: new("new/copy"), CopySource: new("native/parts")})
	s.ok(err)
	for _, key := range []string{"parts", "a/b/c", "a/d", "a/b/", "a/", "missing"} {
		_, err = c.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: bucket, Key: &key})
		s.ok(err)
		s.lacks(key)
	}
	has("new/copy", parts[0]+parts[1], copied.CopyObjectResult.ETag)
	s.ok(listsKeys(s, c, "/", "a.txt a0 new/ z"))
}

// listsKeys lists the bucket with one key or prefix on each page.
func listsKeys(s *site, c *awss3.Client, delimiter, want string) error {
	var keys []string
	pages := awss3.NewListObjectsV2Paginator(c, &awss3.ListObjectsV2Input{Bucket: new("native"), Delimiter: &delimiter, MaxKeys: new(int32(1))})
	for pages.HasMorePages() {
		page, err := pages.NextPage(s.t.Context())
		if err != nil {
			return err
		}
		for _, o := range page.Contents {
			keys = append(keys, *o.Key)
		}
		for _, p := range page.CommonPrefixes {
			keys = append(keys, *p.Prefix)
		}
	}
	return sameText("the list", []byte(strings.Join(keys, " ")), want)
}

func nativePython(s *site) {
	source, err := filepath.Abs("../../sdk/python/src")
	s.ok(err)
	s.sh(`PYTHONPATH=$2 "$1" -B -c "$4" "$3"`, testenv.Python(s.t), source, s.up.address("gateway", "unix"), `
import sys, millrace
client = millrace.connect(sys.argv[1])
data = bytes(range(251)) * 20000
client.write("/python/a/f", data, "xb")
with client.create("/python/a/f", "ab") as f:
    f.write(b"more")
client.rename("/python/a", "/python/b")
assert not client.exists("/python/a/f")
assert client.read("/python/b/f") == open("b/f", "rb").read() == data + b"more"
with open("b/f", "wb") as f:
    f.write(b"by the mount")
assert client.read("/python/b/f") == b"by the mount"
client.remove("/python/b/f")
`)
	s.lacks("b/f")
}
