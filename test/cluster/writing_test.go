package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
	"millrace/ufs"
)

// Sizes of files that are uploaded by one PUT, and in parts.
const (
	onePut  = 600<<10 + 1
	inParts = 17<<20 + 1
)

// writing is a cluster with a bucket at / that may be written. Each worker is a host.
type writing struct {
	*Cluster

	bucket *testenv.Bucket
	proxy  *testenv.CountingProxy // between the cluster and the bucket
}

func roomForDrafts(cfg *Config) { cfg.Hosts, cfg.Cache = true, "8GiB" }

func startWriting(t *testing.T, workers int) *writing {
	t.Helper()
	return start(t, 1, workers, roomForDrafts).bindBucket(t)
}

// newBucket returns one that is not bound.
func (c *Cluster) newBucket(t *testing.T) *writing {
	t.Helper()
	if c.server == nil {
		c.server = testenv.StartS3(t)
	}
	c.buckets++
	return &writing{Cluster: c, bucket: c.server.Bucket(t, fmt.Sprint("data", c.buckets)), proxy: testenv.Proxy(t, c.server.Endpoint)}
}

func (c *Cluster) bindBucket(t *testing.T) *writing {
	t.Helper()
	w := c.newBucket(t)
	c.addUFS(t, "/", w.bucket.URI(""), c.server.Options(t), "endpoint="+w.proxy.Endpoint, "write=through")
	return w
}

// inTurn runs cases that kill nothing on one cluster and one S3 server. bind gives each a new bucket.
func inTurn[T any](t *testing.T, c *Cluster, bind func(*testing.T) T, cases map[string]func(*testing.T, T)) {
	t.Helper()
	c.server = testenv.StartS3(t)
	for name, test := range cases {
		t.Run(name, func(t *testing.T) {
			before := c.Processes() // the others are its mounts
			defer c.admin(t, func(ctx context.Context, cl *client.Client) error {
				for _, mount := range c.Processes() {
					if !slices.Contains(before, mount) {
						must.OK(t, mount.Terminate(waitTimeout))
					}
				}
				bound, err := cl.ListUFS(ctx)
				slices.SortFunc(bound, func(a, b client.UFSMount) int { return strings.Compare(b.Path, a.Path) }) // the deepest first
				for _, u := range bound {
					if !strings.HasPrefix(u.URI, "native:") { // which refuses while it has files
						err = errors.Join(err, cl.RemoveUFS(ctx, u.Path))
					}
				}
				return err
			})
			test(t, bind(t))
		})
	}
}

func TestWritesOfOneHost(t *testing.T) {
	t.Parallel()
	c := start(t, 1, 1, roomForDrafts)
	inTurn(t, c, c.bindBucket, map[string]func(*testing.T, *writing){
		"faults": writesSurviveFaultsOfS3, "refusals": writesThatS3Refuses, "late": writeRequestsThatComeLate, "outage": writesWaitForS3,
		"model": writerAgainstAModel, "append": appendSendsTheLastPartAlone, "outsider": writeMeetsAnOutsider,
	})
}

func TestWritesOfTwoHosts(t *testing.T) {
	t.Parallel()
	c := start(t, 1, 2, roomForDrafts)
	inTurn(t, c, c.bindBucket, map[string]func(*testing.T, *writing){
		"closes": lastCloseWins, "readers": writeUnderOpenReaders, "appends": appendsOfTwoMountsAllArrive, "linearizable": writesAreLinearizable,
	})
}

// on returns a client on the host of a worker, which takes its drafts.
func (w *writing) on(t *testing.T, worker int, changes ...func(*client.Config)) *client.Client {
	t.Helper()
	cl, err := w.Client(t.Context(), func(cfg *client.Config) {
		onHost(w.Workers()[worker])(cfg)
		for _, change := range changes {
			change(cfg)
		}
	})
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	return cl
}

func (w *writing) mount(t *testing.T) *Process {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	m, err := w.AddMount()
	must.OK(t, err)
	launch(t, m)
	return m
}

func launch(t *testing.T, p *Process) {
	t.Helper()
	must.OK(t, p.Launch(bounded(t)))
}

// object reads the bucket by a plain client. A missing object is nil.
func (w *writing) object(ctx context.Context, path string) ([]byte, error) {
	key := strings.TrimPrefix(path, "/")
	out, err := w.bucket.S3.Client().GetObject(ctx, &s3.GetObjectInput{Bucket: &w.bucket.Name, Key: &key})
	if _, missing := errors.AsType[*types.NoSuchKey](err); missing {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer out.Body.Close()
	data := make([]byte, *out.ContentLength)
	return data, second(io.ReadFull(out.Body, data))
}

// holds checks an object byte by byte; with nil, that there is none.
func (w *writing) holds(t *testing.T, path string, want []byte) {
	t.Helper()
	got, err := w.object(bounded(t), path)
	must.OK(t, err)
	if !bytes.Equal(got, want) || (got == nil) != (want == nil) {
		t.Fatalf("the bucket has %d bytes at %s (%.12q), want %d (%.12q)", len(got), path, got, len(want), want)
	}
}

// leavesNoUpload waits until the bucket has no unfinished multipart upload.
func (w *writing) leavesNoUpload(t *testing.T) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		out, err := w.bucket.S3.Client().ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &w.bucket.Name})
		if err == nil && len(out.Uploads) > 0 {
			err = fmt.Errorf("the bucket has an unfinished upload of %s", *out.Uploads[0].Key)
		}
		return err
	}))
}

// isProbe tells the requests by which each process finds out what the server can do.
func isProbe(r *http.Request) bool { return strings.Contains(r.URL.Path, ufs.TempPrefix) }

// isPart tells the parts of files. Number 10,000 marks an upload as ours.
func isPart(r *http.Request) bool {
	return !isProbe(r) && r.URL.Query().Has("partNumber") && r.URL.Query().Get("partNumber") != "10000"
}

// isCommit tells the requests that make an object: PUTs, copies and completions.
func isCommit(r *http.Request) bool {
	return !isProbe(r) && (r.Method == http.MethodPut && !r.URL.Query().Has("partNumber") || r.Method == http.MethodPost && r.URL.Query().Has("uploadId"))
}

// once gives the first matching request a fault, and returns a wait for that request.
func (w *writing) once(t *testing.T, matches func(*http.Request) bool, fault func(*http.Request) testenv.Fault) (await func()) {
	t.Helper()
	var first sync.Once
	came := make(chan struct{})
	w.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if matches(r) {
			first.Do(func() {
				defer close(came)
				f = fault(r)
			})
		}
		return f
	})
	return func() {
		t.Helper()
		select {
		case <-came:
		case <-bounded(t).Done():
			t.Fatal("the request that was to get a fault never came")
		}
	}
}

// draft opens a file and writes data. The worker has it then, unless the file is so
// small that it travels with its commit.
func draft(t *testing.T, cl *client.Client, path string, o client.WriteOptions, data []byte) *client.Writer {
	t.Helper()
	f, err := cl.OpenWriter(t.Context(), path, o)
	must.OK(t, err)
	t.Cleanup(f.Abort)
	_, err = f.Write(data)
	must.OK(t, err)
	_, err = f.ReadAt(make([]byte, 1), 0)
	must.OK(t, err)
	return f
}

func writeWith(ctx context.Context, cl *client.Client, path string, o client.WriteOptions, data []byte) error {
	f, err := cl.OpenWriter(ctx, path, o)
	if err != nil {
		return err
	}
	defer f.Abort()
	if _, err := f.Write(data); err != nil {
		return err
	}
	return f.Close()
}

func writeWhole(ctx context.Context, cl *client.Client, path string, data []byte) error {
	return writeWith(ctx, cl, path, client.WriteOptions{}, data)
}

// wantFailure checks that an error is of a kind and names the file.
func wantFailure(t *testing.T, err, kind error, path string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), strings.TrimPrefix(path, "/")) {
		t.Fatalf("got %v, want %q about %s", err, kind, path)
	}
	t.Log(err)
}
