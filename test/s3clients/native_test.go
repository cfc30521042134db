package s3clients_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/client"
	"millrace/gateway/s3"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// newNativeWorld has a native path as the gateways' bucket, and MinIO as the yardstick.
func newNativeWorld(t *testing.T) backWorld {
	t.Helper()
	w := &world{Bucket: testenv.StartMinIO(t).Bucket(t, "bucket"), cluster: startCluster(t, "native:", nil)}
	w.client = w.cluster.Client
	through := func(c *client.Client) view {
		return view{w.writerOn(t, s3.ClientOf(c), func(c *s3.Config) { c.Buckets = []string{w.Name + "=/"} })}
	}
	return backWorld{w, through(w.client), through(dial(t, w.cluster.up)), view{writer{Client: w.S3.Client(), bucket: &w.Name}}}
}

// putParts sends the last part first, and returns the ETag.
func (v view) putParts(t *testing.T, key string, parts ...string) string {
	t.Helper()
	ctx, crc := t.Context(), types.ChecksumAlgorithmCrc32
	u, err := v.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: v.bucket, Key: &key, ChecksumAlgorithm: crc})
	must.OK(t, err)
	named := make([]types.CompletedPart, len(parts))
	for n := int32(len(parts)); n > 0; n-- {
		p, err := v.UploadPart(ctx, &awss3.UploadPartInput{
			Bucket: v.bucket, Key: &key, UploadId: u.UploadId, PartNumber: &n, Body: strings.NewReader(parts[n-1]), ChecksumAlgorithm: crc,
		})
		must.OK(t, err)
		named[n-1] = types.CompletedPart{PartNumber: new(n), ETag: p.ETag, ChecksumCRC32: p.ChecksumCRC32}
	}
	done, err := v.CompleteMultipartUpload(ctx, &awss3.CompleteMultipartUploadInput{
		Bucket: v.bucket, Key: &key, UploadId: u.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: named},
	})
	must.OK(t, err)
	return *done.ETag
}

// etagOf returns the ETag of a key, on which a listing and a HEAD must agree.
func (v view) etagOf(t *testing.T, key string) string {
	t.Helper()
	page, err := v.ListObjectsV2(t.Context(), &awss3.ListObjectsV2Input{Bucket: v.bucket, Prefix: &key})
	must.OK(t, err)
	head, err := v.HeadObject(t.Context(), &awss3.HeadObjectInput{Bucket: v.bucket, Key: &key})
	if must.OK(t, err); *head.ETag != *page.Contents[0].ETag {
		t.Errorf("%s has the ETag %s, and is listed with %s", key, *head.ETag, *page.Contents[0].ETag)
	}
	return *head.ETag
}

// partsOf reads a key part by part, and returns what is said of them.
func (v view) partsOf(t *testing.T, key string, want ...string) string {
	t.Helper()
	var said strings.Builder
	in := &awss3.GetObjectInput{Bucket: v.bucket, Key: &key, PartNumber: new(int32(1)), ChecksumMode: types.ChecksumModeEnabled}
	for _, data := range want {
		o, err := v.GetObject(t.Context(), in)
		must.OK(t, err)
		got, err := io.ReadAll(o.Body)
		if must.OK(t, errors.Join(err, o.Body.Close())); string(got) != data {
			t.Errorf("part %d of %s has %d bytes: %.9q", *in.PartNumber, key, len(got), got)
		}
		fmt.Fprintln(&said, *o.ETag, *o.ContentRange, aws.ToInt32(o.PartsCount), aws.ToString(o.ChecksumCRC32))
		*in.PartNumber++
	}
	if _, err := v.GetObject(t.Context(), in); !strings.Contains(fmt.Sprint(err), "InvalidPartNumber") {
		t.Errorf("part %d of %s: %v", *in.PartNumber, key, err)
	}
	a, err := v.GetObjectAttributes(t.Context(), &awss3.GetObjectAttributesInput{
		Bucket: v.bucket, Key: &key, ObjectAttributes: []types.ObjectAttributes{"ObjectParts", "Checksum"}, MaxParts: new(int32(1)), PartNumberMarker: new("1"),
	})
	if must.OK(t, err); a.ObjectParts != nil {
		page := a.ObjectParts
		fmt.Fprintln(&said, *a.Checksum.ChecksumCRC32, *page.TotalPartsCount, *page.IsTruncated, *page.NextPartNumberMarker, len(page.Parts),
			*page.Parts[0].PartNumber, *page.Parts[0].Size, *page.Parts[0].ChecksumCRC32)
	}
	return said.String()
}

func TestNativeUploads(t *testing.T) {
	t.Parallel()
	w, ctx := newNativeWorld(t), t.Context()
	same := func(what, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s:\n%s, want\n%s", what, got, want)
		}
	}
	for key, data := range map[string]string{"empty": "", "small": "data"} {
		want := *w.origin.mustPut(t, key, data)
		same("PUT", *w.here.mustPut(t, key, data), want)
		_, err := w.here.CopyObject(ctx, &awss3.CopyObjectInput{Bucket: &w.Name, Key: new("copy-" + key), CopySource: new(w.Name + "/" + key), CopySourceIfMatch: &want})
		must.OK(t, err)
		same("copy", w.there.etagOf(t, "copy-"+key), want)
		e, err := w.client.Stat(ctx, "/"+key, client.StatOptions{})
		must.OK(t, err)
		for i, etag := range []string{e.Tag, want, e.Tag} { // the version tag counts too, until the file is put again
			if _, err := w.there.put(t, key, data, awss3.PutObjectInput{IfMatch: &etag}); (err == nil) != (i < 2) {
				t.Errorf("condition %d on %s: %v", i, key, err)
			}
		}
	}

	parts := []string{strings.Repeat("a", 5<<20), strings.Repeat("b", 5<<20+7), "end"}
	etag := w.origin.putParts(t, "large", parts...)
	same("completion", w.here.putParts(t, "large", parts...), etag)
	said := w.origin.partsOf(t, "large", parts...)
	for _, command := range []string{"mv /large /moved", "clone /moved /clone", "clone /moved /changed"} {
		if out, err := exec.CommandContext(ctx, binary, append(strings.Fields(command), "--masters", w.cluster.up.Masters)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	w.here.putParts(t, "appended", parts...)
	for _, key := range []string{"changed", "appended"} {
		f, err := w.client.OpenWriter(ctx, "/"+key, client.WriteOptions{Keep: true})
		must.OK(t, err)
		_, err = f.Write([]byte("more"))
		must.OK(t, errors.Join(err, f.Close()))
		same(key, w.there.etagOf(t, key), `"`+f.Entry().Tag+`"`)
		w.there.partsOf(t, key, strings.Join(parts, "")+"more")
	}
	for _, key := range []string{"moved", "clone"} {
		same(key, w.there.etagOf(t, key), etag)
		same(key, w.there.partsOf(t, key, parts...), said)
	}
}

// TestNativeRclone has rclone verify its uploads, and find a change by checksums alone.
func TestNativeRclone(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	w, dir := newNativeWorld(t), t.TempDir()
	w.gateway = *w.here.Options().BaseEndpoint
	large := strings.Repeat("0123456789", 2<<20)
	must.OK(t, os.WriteFile(dir+"/large", []byte(large), 0o600))
	w.here.mustPut(t, "small", "old")
	must.OK(t, os.WriteFile(dir+"/small", []byte("new"), 0o600))
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "rclone"), "sync", "--checksum", "--retries=1", "--s3-upload-cutoff=10M", dir, "gw:"+w.Name)
	cmd.Env = append(clientEnv(w.world, t.TempDir(), ""), "RCLONE_CONFIG_GW_TYPE=s3", "RCLONE_CONFIG_GW_PROVIDER=Minio",
		"RCLONE_CONFIG_GW_ENV_AUTH=true", "RCLONE_CONFIG_GW_ENDPOINT="+w.gateway)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	w.there.want(t, "small", "new")
	w.there.want(t, "large", large)
}
