package s3clients_test

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/gateway/s3"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs/ufstest"
)

// forServers runs a test in front of versitygw and of MinIO.
func forServers(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	for name, start := range map[string]func(testing.TB) *testenv.S3{"versitygw": testenv.StartS3, "MinIO": testenv.StartMinIO} {
		t.Run(name, func(t *testing.T) {
			if name == "versitygw" {
				testmode.Long(t)
			}
			t.Parallel()
			testenv.Python(t)
			w, _ := newWritableWorldOn(t, start(t))
			test(t, w)
		})
	}
}

// TestLikeTheOrigin has boto3 ask the gateway and the origin about metadata, parts and markers.
func TestLikeTheOrigin(t *testing.T) {
	t.Parallel()
	forServers(t, func(t *testing.T, w *world) {
		w.S3.Bucket(t, "second")
		_, err := w.client.AddUFS(t.Context(), "/second", "s3://second/team/x", map[string]string{"write": "through"})
		must.OK(t, err)
		far := testenv.StartS3(t)
		options := far.Options(t)
		options["write"] = "through"
		_, err = w.client.AddUFS(t.Context(), "/far", far.Bucket(t, "far").URI(""), options)
		must.OK(t, err)
		configure := func(c *s3.Config) { c.CredentialsFile, c.Buckets = keysFile(t), []string{"alias=/second/aliased"} }
		w.gateway = startGateway(t, w.client, configure)
		w.pytest(t, "origin.py", "OTHER_HOST="+startGateway(t, dial(t, w.cluster.up), configure))
	})
}

// TestTools has rclone, version 2 of the aws command and deltalake work through the gateway.
func TestTools(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	programs := []string{"PROGRAM_rclone=" + testenv.Program(t, "rclone"), "PROGRAM_aws=" + testenv.Program(t, "aws")}
	forServers(t, func(t *testing.T, w *world) { w.pytest(t, "tools.py", programs...) })
}

// TestMetadataIsCached: the fetch of an object brings its metadata, also that of a load job.
func TestMetadataIsCached(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, "--ufs-opt", "ttl=1h") // no listing ends or is renewed while requests are counted
	sizes := map[string]int{"cold/small": 10, "cold/large": 9 << 20, "loaded/small": 10, "loaded/large": 9 << 20}
	for key, size := range sizes {
		_, err := w.S3.Client().PutObject(t.Context(), &awss3.PutObjectInput{
			Bucket: &w.Name, Key: &key, Body: bytes.NewReader(make([]byte, size)), ContentType: new("a/b"), Metadata: map[string]string{"of": key},
		})
		must.OK(t, err)
	}
	// Metadata that is read in the second of its change is asked for again.
	for put := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		resp, _ := send(t, w.S3.Endpoint, w.S3, asked{http.MethodHead, "bucket", nil})
		now, err := http.ParseTime(resp.Header.Get("Date"))
		if must.OK(t, err); now.After(put) {
			break
		}
	}
	id, err := w.client.SubmitLoad(t.Context(), []string{"/loaded"})
	must.OK(t, err)
	for _, err := range w.client.WatchJob(t.Context(), id) {
		must.OK(t, err)
	}
	for _, dir := range []string{"/cold", "/loaded"} { // or read-ahead would list them in the background
		for _, err := range w.client.List(t.Context(), dir, client.ListOptions{}) {
			must.OK(t, err)
		}
	}
	ask := func(gateway, method string) {
		for key := range maps.Keys(sizes) {
			resp, _ := send(t, gateway, w.S3, asked{method, "bucket/" + key, nil})
			if h := resp.Header; h.Get("Content-Type") != "a/b" || h.Get("X-Amz-Meta-Of") != key {
				t.Errorf("%s %s: %d %v", method, key, resp.StatusCode, h)
			}
		}
	}
	w.proxy.Reset()
	ask(w.gateway, http.MethodGet)
	if got := w.proxy.Snapshot(); got.Head > 0 {
		t.Errorf("the first reads cost %+v", got)
	}
	w.proxy.Reset()
	other := startGateway(t, dial(t, w.cluster.up), nil)
	ask(other, http.MethodHead)
	ask(other, http.MethodGet)
	if got := w.proxy.Snapshot(); got.Requests() > 0 {
		t.Errorf("warm reads cost %+v", got)
	}
}

// TestPutLargerThanDraftSpace: a PUT is one request to the origin while it fits into the space for
// drafts, and is still stored when it does not.
func TestPutLargerThanDraftSpace(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "millrace.toml")
	must.OK(t, os.WriteFile(config, []byte("[worker]\ndrafts_capacity = \"64MiB\"\n"), 0o600))
	w := newWorld(t, nil, "--ufs-opt", "write=through", "--config", config)
	c := w.writerOn(t, s3.ClientOf(w.client), func(*s3.Config) {})
	for size, whole := range map[int]bool{20 << 20: true, 70 << 20: false} {
		data := bytes.Repeat([]byte("0123456789"), size/10)
		put, err := c.PutObject(t.Context(), &awss3.PutObjectInput{Bucket: c.bucket, Key: c.key, Body: bytes.NewReader(data)})
		must.OK(t, err)
		if isMD5 := *put.ETag == fmt.Sprintf(`"%x"`, md5.Sum(data)); isMD5 != whole {
			t.Errorf("%d bytes have the ETag %s", size, *put.ETag)
		}
		o, err := w.S3.Client().GetObject(t.Context(), &awss3.GetObjectInput{Bucket: c.bucket, Key: c.key})
		must.OK(t, err)
		stored, err := ufstest.ReadAll(o.Body, int64(size))
		must.OK(t, o.Body.Close())
		if err != nil || !bytes.Equal(stored, data) {
			t.Errorf("the origin has %d other bytes than the %d: %v", len(stored), size, err)
		}
	}
}

func TestMountShowsMetadata(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	dir := t.TempDir()
	w := newWorld(t, nil, dir)
	_, err := w.S3.Client().PutObject(t.Context(), &awss3.PutObjectInput{
		Bucket: &w.Name, Key: new("d/f"), Body: bytes.NewReader([]byte("x")), ContentType: new("a/b"), Metadata: map[string]string{"owner": "ann"},
	})
	must.OK(t, err)
	value := make([]byte, 100)
	for name, want := range map[string]string{"content-type": "a/b", "x-amz-meta-owner": "ann", "x-amz-meta-none": ""} {
		n, err := unix.Getxattr(filepath.Join(dir, "d/f"), "user.millrace.header."+name, value)
		if want == "" && !errors.Is(err, unix.ENODATA) || want != "" && (err != nil || string(value[:n]) != want) {
			t.Errorf("%s: %q, %v", name, value[:max(n, 0)], err)
		}
	}
}
