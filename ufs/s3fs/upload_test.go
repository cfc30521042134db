package s3fs

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

const minPart = 5 << 20

func (p *proxied) begin(t *testing.T, path string) ufs.Upload {
	t.Helper()
	u, err := p.store.Begin(t.Context(), ufstest.NewDraft(path))
	ufstest.Must(t, err)
	return u
}

func (p *proxied) part(t *testing.T, u ufs.Upload, number int, data string) string {
	t.Helper()
	receipt, err := p.store.PutPart(t.Context(), u, number, strings.NewReader(data), int64(len(data)))
	ufstest.Must(t, err)
	return receipt
}

// wantLeft checks what a plain client finds in the bucket.
func (p *proxied) wantLeft(t *testing.T, objects, uploads int) {
	t.Helper()
	o, err := p.bucket.S3.Client().ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: &p.bucket.Name})
	ufstest.Must(t, err)
	u, err := p.bucket.S3.Client().ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &p.bucket.Name})
	ufstest.Must(t, err)
	if len(o.Contents) != objects || len(u.Uploads) != uploads {
		t.Errorf("%d objects and %d uploads are left, want %d and %d", len(o.Contents), len(u.Uploads), objects, uploads)
	}
}

func TestWriteInParts(t *testing.T) {
	t.Parallel()
	p, ctx := newProxied(t, shared.Server(t, testenv.S3Server), nil), t.Context()
	data := ufstest.Text(1, minPart+10)
	old, u := p.Create(t, "f", data), p.begin(t, "f")
	base, e := ufs.Object{Path: "f", Tag: old.Tag, Length: old.Size}, block.Extent{Offset: 3, Length: minPart}
	replaced, second := p.part(t, u, 2, "gone"), p.part(t, u, 2, "tail")
	first, err := p.store.CopyPart(ctx, u, 1, base, e)
	ufstest.Must(t, err)
	if _, err := p.store.Complete(ctx, u, old.Tag, []string{first, replaced}, minPart+4); !errors.Is(err, ufs.ErrUploadLost) {
		t.Errorf("with a part that was replaced: %v", err)
	}
	if _, err := p.store.Complete(ctx, u, ufs.Absent, []string{first, second}, minPart+4); !errors.Is(err, errs.Stale) {
		t.Errorf("as a new file: %v", err)
	}
	for range 2 {
		info, err := p.store.Complete(ctx, u, old.Tag, []string{first, second}, minPart+4)
		ufstest.Must(t, err)
		p.Want(t, info, data[3:3+minPart]+"tail")
	}
	u = p.begin(t, "f")
	for _, path := range []string{"f", "gone", p.plant(t, "shorter", "x").Path} {
		base.Path = path
		if _, err := p.store.CopyPart(ctx, u, 1, base, e); !errors.Is(err, errs.Stale) {
			t.Errorf("a part of an outdated %s: %v", path, err)
		}
	}
	ufstest.Must(t, errors.Join(p.store.Abort(ctx, u), p.store.Abort(ctx, u)))
	if _, err := p.store.PutPart(ctx, u, 1, strings.NewReader(data), minPart); !errors.Is(err, ufs.ErrUploadLost) {
		t.Errorf("a part of an aborted upload: %v", err)
	}
	p.wantLeft(t, 2, 0)
}

func TestWriteKeepsHeaders(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	p.store.bucket.WholeLimit = minPart
	p.store.bucket.probes[objstore.Copies].can, p.store.bucket.probes[objstore.Copies].known = abilities{Abilities: objstore.Exact()}, true // as on Amazon
	for size, copies := range map[int]int{10: 1, minPart + 1: 2} {
		d, data := ufstest.NewDraft("from"), ufstest.Text(1, size)
		d.Headers = map[string]string{"content-type": "text/csv", "content-encoding": "br", "cache-control": "no-cache", "x-amz-meta-a": "b c"}
		from, to := p.Write(t, d, ufs.Absent, data), ufstest.NewDraft(fmt.Sprint("to ", size))
		p.proxy.Reset()
		for range 2 { // as a job does that is resumed
			info, err := p.Rename(t.Context(), from, to, ufs.Absent)
			ufstest.Must(t, err)
			p.Want(t, info, data)
		}
		for _, r := range p.proxy.Requests() {
			if r.Method == http.MethodPut && !ufs.IsTemp(r.Path) {
				copies--
			}
		}
		if copies != 0 {
			t.Errorf("%d bytes took %d copies too few", size, copies)
		}
		moved, _, err := p.store.Current(t.Context(), to.Path)
		ufstest.Must(t, err)
		appended := ufstest.NewDraft(to.Path)
		appended.Amends = true
		p.Write(t, appended, moved.Tag, data+"more")
		headers, err := p.headers(t, to.Path)
		for name, want := range d.Headers {
			if got := headers.Get(name); got != want {
				t.Errorf("%d bytes: %s is %q (%v), want %q", size, name, got, err, want)
			}
		}
	}
	p.wantLeft(t, 2, 0)
}

func TestWriteRequests(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	ufstest.Must(t, os.WriteFile(key, make([]byte, customerKeyBytes), 0o600))
	p := newProxied(t, shared.Server(t, testenv.S3Server), map[string]string{optRequesterPays: "true", optSSECKeyFile: key})
	_, err := p.Probe(t.Context())
	ufstest.Must(t, err)
	p.wantLeft(t, 0, 0)
	if got := p.store.bucket.probes[objstore.Uploads].can.checksum; !got.framed() {
		t.Errorf("parts are read twice, or have no checksum: %d", got)
	}
	var mu sync.Mutex
	var got []string
	p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		words := []string{operationOf(r)}
		for _, h := range [][2]string{
			{"If-None-Match", "absent"},
			{"If-Match", "match"},
			{sourcePrefix + "If-Match", "source"},
			{"X-Amz-Request-Payer", "pays"},
			{"X-Amz-Server-Side-Encryption-Customer-Key", "key"},
			{sourcePrefix + "Server-Side-Encryption-Customer-Key", "key"},
		} {
			if r.Header.Get(h[0]) != "" {
				words = append(words, h[1])
			}
		}
		mu.Lock()
		defer mu.Unlock()
		got = append(got, strings.Join(words, " "))
		return testenv.Fault{}
	})
	want := func(requests ...string) {
		t.Helper()
		mu.Lock()
		defer mu.Unlock()
		if diff := cmp.Diff(requests, got); diff != "" {
			t.Error(diff)
		}
		got = nil
	}
	info := p.Create(t, "a/b/f", "x")
	want("put absent pays key")
	for _, path := range []string{info.Path, "nothing"} {
		_, _, _ = p.Current(t.Context(), path) // the suite checks what it says
		want("head pays key")
	}
	_, err = p.Rename(t.Context(), info, ufstest.NewDraft("a/b/g"), ufs.Absent)
	ufstest.Must(t, err)
	mu.Lock()
	slices.Sort(got[:2]) // they are sent at once
	mu.Unlock()
	want("get match pays key", "head pays key", "put absent pays key", "delete match pays")

	info = p.Create(t, "a/b/large", ufstest.Text(1, objstore.MaxCopyByPut+1))
	want("put absent pays key")
	_, err = p.Rename(t.Context(), info, ufstest.NewDraft("a/b/h"), ufs.Absent)
	ufstest.Must(t, err)
	want("head pays key", "upload pays key", "copy source pays key key", "upload absent pays key", "delete match pays")
}

// testSweep has three uploads of ours, one of another program, and one beside the prefix.
func testSweep(t *testing.T, kind string, server *testenv.S3) {
	t.Helper()
	for option, tc := range map[string]struct {
		after time.Duration
		swept int
	}{"": {7 * 24 * time.Hour, 3}, "72h": {72 * time.Hour, 4}, "0": {1000 * time.Hour, 0}} {
		p := newProxied(t, server, map[string]string{optAbortAfter: option})
		if kind != "SeaweedFS" { // which has no second page of uploads
			p.store.bucket.PageSize = 2
		}
		for _, path := range []string{"a+b", "dir/100%41", "z z"} {
			p.part(t, p.begin(t, path), 1, "ours")
		}
		for _, key := range []string{writePrefix + "/theirs", writePrefix + "x"} {
			u, err := server.Client().CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: &p.bucket.Name, Key: &key})
			ufstest.Must(t, err)
			_, err = server.Client().UploadPart(t.Context(), &s3.UploadPartInput{
				Bucket: &p.bucket.Name, Key: &key, UploadId: u.UploadId, PartNumber: new(int32(objstore.MaxParts)), Body: strings.NewReader("rows"),
			})
			ufstest.Must(t, err)
		}
		p.plant(t, ufs.TempPrefix+"killed", "x")
		p.proxy.Inject(func(*http.Request, string) testenv.Fault { // so that the store's own clock counts
			return testenv.Fault{SetHeaders: map[string]string{"Date": "unknown"}}
		})
		for i, want := range []int{0, tc.swept} {
			now := time.Now().Add(tc.after + time.Duration(2*i-1)*time.Hour)
			p.store.bucket.Now = func() time.Time { return now }
			if n, err := p.store.Sweep(t.Context()); err != nil || n != want {
				t.Errorf("%s=%s at %s: Sweep = %d, %v; want %d", optAbortAfter, option, now, n, err, want)
			}
		}
		p.wantLeft(t, 1-min(tc.swept, 1), 5-tc.swept)
	}
}

func TestWriteOptions(t *testing.T) {
	for _, o := range [][2]string{{optAbortAfter, "-1h"}, {optAbortAfter, "soon"}, {ufs.OptionAttributes, "lax"}} {
		options := setKeys(t, "http://127.0.0.1:1")
		options[o[0]] = o[1]
		if _, err := open(t.Context(), ufs.Config{URI: "s3://b", Options: options}); !errors.Is(err, errs.Invalid) {
			t.Errorf("%s: %v", o, err)
		}
	}
}

// BenchmarkPut reports the CPU time of this process, which the server is no part of.
func BenchmarkPut(b *testing.B) {
	server := testenv.StartS3(b)
	options := server.Options(b)
	options[ufs.OptionWrite] = ufs.WriteThrough
	s, err := open(b.Context(), ufs.Config{URI: server.Bucket(b, "bench").URI(""), Options: options})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	cpu := func() float64 {
		var use syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &use) // it cannot fail
		return time.Duration(use.Utime.Nano() + use.Stime.Nano()).Seconds()
	}
	var info ufs.Info
	for _, size := range []int{16 << 20, 100 << 10} {
		b.Run(fmt.Sprint(size>>10, "KiB"), func(b *testing.B) {
			body, before := strings.NewReader(ufstest.Text(1, size)), cpu()
			b.ReportAllocs()
			for b.Loop() {
				if info, err = s.Put(b.Context(), ufstest.NewDraft("f"), info.Tag, body, body.Size()); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric((cpu()-before)*(1<<30)/float64(b.N*size), "cpu-s/GiB")
		})
	}
}

// lateSender is a transport that looks for more of a request's body only after the
// answer has begun, as net/http may on a busy machine, and cuts the answer off if that
// fails. It answers the POSTs for the object "f" alone.
type lateSender struct {
	next   http.RoundTripper
	answer string
}

func (l lateSender) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodPost || !strings.HasSuffix(req.URL.Path, "/f") {
		return l.next.RoundTrip(req)
	}
	if _, err := io.CopyN(io.Discard, req.Body, req.ContentLength); err != nil {
		return nil, err
	}
	body := io.MultiReader(restOf{req.Body}, strings.NewReader(l.answer))
	return &http.Response{StatusCode: http.StatusBadRequest, Header: http.Header{}, Body: io.NopCloser(body)}, nil
}

// restOf has no bytes, and fails if the rest of a body cannot be read.
type restOf struct{ body io.Reader }

func (r restOf) Read([]byte) (int, error) {
	if _, err := io.Copy(io.Discard, r.body); err != nil {
		return 0, net.ErrClosed
	}
	return 0, io.EOF
}

func TestAnswerOvertakesTheSender(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	u := p.begin(t, "f")
	p.store.bucket.guard.Next = lateSender{p.store.bucket.guard.Next, "<Error><Code>InvalidPart</Code></Error>"}
	if _, err := p.store.Complete(t.Context(), u, ufs.Absent, []string{"tag"}, 1); !errors.Is(err, ufs.ErrUploadLost) {
		t.Error(err)
	}
}
