package s3fs

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

// proxied is a store that is written through a proxy, without pauses between attempts.
type proxied struct {
	ufstest.Writing
	store  *Store
	proxy  *testenv.CountingProxy
	bucket *testenv.Bucket
}

func newProxied(t *testing.T, server *testenv.S3, more map[string]string) *proxied {
	t.Helper()
	f, bucket := writerFixture(t, server)
	p := &proxied{proxy: testenv.Proxy(t, server.Endpoint), bucket: bucket}
	options := map[string]string{optEndpoint: p.proxy.Endpoint}
	maps.Copy(options, more)
	p.Writing = f.Writing(t, options)
	p.store, _ = ufs.As[*Store](p.Store)
	p.store.bucket.Pause = func(int, error) (time.Duration, error) { return 0, nil }
	return p
}

// inject gives a fault to the next n requests that would make or remove an object.
func (p *proxied) inject(t *testing.T, n int64, f testenv.Fault) {
	t.Helper()
	var seen atomic.Int64
	p.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		commits := r.URL.Query().Has("uploadId") == (r.Method == http.MethodPost)
		if (op == testenv.OpPut || op == testenv.OpDelete) && commits && !ufs.IsTemp(r.URL.Path) && seen.Add(1) <= n {
			return f
		}
		return testenv.Fault{}
	})
	t.Cleanup(func() {
		if seen.Load() == 0 {
			t.Error("no request met the fault")
		}
	})
}

// changes returns each way to replace or remove the version old. What they write is "new".
func (p *proxied) changes(t *testing.T) map[string]func(old ufs.Info) (ufs.Info, error) {
	t.Helper()
	ctx := t.Context()
	return map[string]func(ufs.Info) (ufs.Info, error){
		"put": func(old ufs.Info) (ufs.Info, error) {
			return p.Put(ctx, ufstest.NewDraft(old.Path), old.Tag, strings.NewReader("new"), 3)
		},
		"complete": func(old ufs.Info) (ufs.Info, error) {
			u := p.begin(t, old.Path)
			return p.store.Complete(ctx, u, old.Tag, []string{p.part(t, u, 1, "new")}, 3)
		},
		"rename": func(old ufs.Info) (ufs.Info, error) {
			return p.Rename(ctx, p.plant(t, "source", "new"), ufstest.NewDraft(old.Path), old.Tag)
		},
		"rename by parts": func(old ufs.Info) (ufs.Info, error) {
			if _, err := p.store.bucket.probes[objstore.Puts].get(ctx); err != nil {
				return ufs.Info{}, err
			}
			defer func(can abilities) { p.store.bucket.probes[objstore.Puts].can = can }(p.store.bucket.probes[objstore.Puts].can)
			p.store.bucket.probes[objstore.Puts].can.Absent = objstore.Ignored
			return p.Rename(ctx, p.plant(t, "source", "new"), ufstest.NewDraft(old.Path), old.Tag)
		},
		"remove": func(old ufs.Info) (ufs.Info, error) { return ufs.Info{}, p.Remove(ctx, old, true) },
	}
}

// plant writes a file as another program does.
func (p *proxied) plant(t *testing.T, path, data string) ufs.Info {
	t.Helper()
	return ufs.Info{Path: path, Type: ufs.File, Size: int64(len(data)), Tag: p.bucket.Put(t, p.store.bucket.Key(path), []byte(data))}
}

// wantChanged checks the outcome of one of the changes.
func (p *proxied) wantChanged(t *testing.T, path string, info ufs.Info, err error) {
	t.Helper()
	ufstest.Must(t, err)
	if info.Path != "" {
		p.Want(t, info, "new")
		path = "source"
	}
	if _, err := p.Stat(t.Context(), path); !errors.Is(err, errs.NotFound) {
		t.Errorf("%s is still there: %v", path, err)
	}
}

func TestWriteRefused(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	for _, tc := range []struct {
		status     int
		code, says string
		want       errs.Kind
	}{
		{503, "SlowDown", "503", errs.Throttled},
		{403, "AccessDenied", "s3:PutObject", errs.Permission},
		{409, "ConditionalRequestConflict", "somebody else", errs.Unavailable},
		{412, "PreconditionFailed", "somebody else", errs.Stale},
		{507, "InsufficientStorage", "full", errs.NoSpace},
	} {
		for name, change := range p.changes(t) {
			old := p.plant(t, name, "old")
			p.inject(t, 100, testenv.Fault{Status: tc.status, Code: tc.code})
			_, err := change(old)
			if errs.KindOf(err) != tc.want || !strings.Contains(err.Error(), tc.says) || !strings.Contains(err.Error(), p.store.bucket.Name(name)) {
				t.Errorf("%s with %d: %v", name, tc.status, err)
			}
			if name == "complete" && errors.Is(err, ufs.ErrUploadLost) != (tc.status == http.StatusConflict) {
				t.Errorf("only a conflict loses the upload: %v", err)
			}
			p.Want(t, old, "old")
		}
	}
}

func TestWriteGetsThrough(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	for how, f := range map[string]testenv.Fault{
		"throttled":    {Status: 503, Code: "SlowDown"},
		"conflict":     {Status: 409, Code: "ConditionalRequestConflict"},
		"lost request": {Disconnect: true},
		"lost answer":  {LoseAnswer: true},
		"no result":    {Blank: true},
		"lost result":  {Blank: true, LoseAnswer: true},
		"cut refusal":  {Cut: testenv.CutAll, DropHeaders: []string{"Authorization"}, Modify: func(r *http.Response) { r.StatusCode = http.StatusBadRequest }},
		"wrong answer": {Modify: func(r *http.Response) { r.StatusCode = http.StatusServiceUnavailable }},
	} {
		t.Run(how, func(t *testing.T) {
			for name, change := range p.changes(t) {
				if name == "complete" && how == "conflict" {
					continue // its caller begins anew
				}
				p.inject(t, 2, f)
				info, err := change(p.plant(t, name, "old"))
				p.wantChanged(t, name, info, err)
			}
			p.inject(t, 1, f)
			_, err := p.Mkdir(t.Context(), how, attr.Change{})
			ufstest.Must(t, err)
		})
	}
}

func TestWriteArrivesLate(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	for name, change := range p.changes(t) {
		late := make(chan func() int, 1)
		p.inject(t, 1, testenv.Fault{Late: func(deliver func() int) { late <- deliver }})
		info, err := change(p.plant(t, name, "old"))
		p.wantChanged(t, name, info, err)
		later := p.Write(t, ufstest.NewDraft(name), info.Tag, "later")
		if status := (<-late)(); status == http.StatusBadGateway {
			t.Errorf("the late %s did not reach the server", name)
		}
		p.Want(t, later, "later")
	}
}

func TestWriteOfAnotherIsNotOurs(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	for name, change := range p.changes(t) {
		old := p.plant(t, name, "old")
		theirs := p.Write(t, ufstest.NewDraft(name), old.Tag, "new")
		p.inject(t, 1, testenv.Fault{LoseAnswer: true})
		if _, err := change(old); !errors.Is(err, ufs.ErrOvertaken) {
			t.Errorf("%s: %v", name, err)
		}
		p.Want(t, theirs, "new")
	}
}

// The server refuses by the headers alone, and closes the connection under the body. That
// is an answer, not a lost one.
func TestWriteRefusedEarly(t *testing.T) {
	t.Parallel()
	server, data := shared.Server(t, testenv.S3Server), ufstest.Text(1, 8<<20)
	for _, options := range []map[string]string{nil, {optEndpoint: server.Endpoint}} {
		p := newProxied(t, server, options)
		old := p.Create(t, "f", "old")
		p.plant(t, "f", "theirs")
		for i := range 64 {
			if err := p.Try(t.Context(), "f", old.Tag, data[:len(data)>>(i%4)]); !errors.Is(err, errs.Stale) {
				t.Fatalf("with the options %v: %v", options, err)
			}
		}
	}
}

// MinIO closes a connection without notice after a failed condition. No other change is sent on it.
func TestWriteAfterFailedCondition(t *testing.T) {
	var refusedOn sync.Map
	s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if _, again := refusedOn.LoadOrStore(r.RemoteAddr, true); again {
			panic(http.ErrAbortHandler)
		}
		answerError(w, http.StatusPreconditionFailed, "PreconditionFailed", "it exists")
	})
	for i := range 3 {
		_, raw := s.bucket.putObject(t.Context(), "f", content{body: strings.NewReader("x"), size: 1}, http.Header{}, http.Header{"If-None-Match": {"*"}})
		if err := s.bucket.failChange(t.Context(), raw); !errors.Is(err, errs.Stale) {
			t.Errorf("write %d: %v", i, err)
		}
	}
}

func TestWriteToLesserServers(t *testing.T) {
	t.Parallel()
	server := shared.Server(t, testenv.S3Server)
	refusing := func(headers ...string) func(*http.Request, string) testenv.Fault {
		return func(r *http.Request, op string) testenv.Fault {
			for _, name := range headers {
				if op != testenv.OpGet && r.Header.Get(name) != "" {
					return testenv.Fault{Status: http.StatusNotImplemented, Code: "NotImplemented"}
				}
			}
			return testenv.Fault{}
		}
	}
	const lax = "conditions on PUT, the completion of multipart uploads, copies, DELETE"
	for name, tc := range map[string]struct {
		hook func(*http.Request, string) testenv.Fault
		says string
	}{
		"ignores conditions": {func(*http.Request, string) testenv.Fault {
			return testenv.Fault{DropHeaders: []string{"If-Match", "If-None-Match"}}
		}, lax},
		"refuses conditions": {refusing("If-Match", "If-None-Match", sourcePrefix+"If-Match"), lax},
		"refuses right sources": {func(r *http.Request, _ string) testenv.Fault {
			if r.Header.Get(sourcePrefix+"If-Match") != "" {
				return testenv.Fault{Status: http.StatusPreconditionFailed, Code: "PreconditionFailed"}
			}
			return testenv.Fault{}
		}, ""},
		"refuses checksums": {refusing("X-Amz-Trailer", checksumHeader), "CRC32C"},
		"refuses probes": {func(r *http.Request, _ string) testenv.Fault {
			if ufs.IsTemp(r.URL.Path) {
				return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
			}
			return testenv.Fault{}
		}, "s3:PutObject"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProxied(t, server, nil)
			p.proxy.Inject(tc.hook)
			for name, change := range p.changes(t) {
				outdated, old := p.plant(t, name, "outdated"), p.plant(t, name, "old")
				_, err := change(outdated)
				if taken := p.Try(t.Context(), name, ufs.Absent, "x"); !errors.Is(err, errs.Stale) || !errors.Is(taken, errs.Stale) {
					t.Errorf("%s: %v; a new file: %v", name, err, taken)
				}
				info, err := change(old)
				p.wantChanged(t, name, info, err)
			}
			said, err := p.Probe(t.Context())
			if err != nil {
				said = append(said, err.Error())
			}
			if len(said) != min(len(tc.says), 1) || !strings.Contains(strings.Join(said, ""), tc.says) {
				t.Errorf("Probe says %q", said)
			}
		})
	}
}

// flipping changes the thousandth byte.
type flipping struct {
	io.ReadCloser
	offset int
}

func (f *flipping) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if i := 1000 - f.offset; i >= 0 && i < n {
		p[i]++
	}
	f.offset += n
	return n, err
}

func TestWriteOverBadLinks(t *testing.T) {
	t.Parallel()
	p, data := newProxied(t, shared.Server(t, testenv.S3Server), nil), ufstest.Text(1, 1<<20)
	can, err := p.store.bucket.probes[objstore.Puts].get(t.Context())
	ufstest.Must(t, err)
	for path, checksum := range map[string]checksum{"leading": leading, "trailing": unannounced} {
		p.store.bucket.probes[objstore.Puts].can.checksum = checksum
		p.inject(t, 1, testenv.Fault{Body: func(body io.ReadCloser) io.ReadCloser { return &flipping{ReadCloser: body} }})
		p.Want(t, p.Create(t, path, data), data)
	}
	p.store.bucket.probes[objstore.Puts].can = can

	// The body is read once, in large pieces, and at the pace of the link.
	const size, rate = 64 << 20, 32 << 20
	p.inject(t, 1, testenv.Fault{UploadRate: rate})
	reads, begun, last := 0, time.Now(), time.Time{}
	_, err = p.Put(t.Context(), ufstest.NewDraft("slow"), ufs.Absent, ufstest.BodyFunc(func(p []byte, _ int64) (int, error) {
		reads, last = reads+1, time.Now()
		return len(p), nil
	}), size)
	if err != nil || reads != size/(256<<10) || last.Sub(begun) < time.Second/2 {
		t.Errorf("%d reads in %v: %v", reads, last.Sub(begun), err)
	}
}

// A process that is killed may cut a body off anywhere, such as at the end of a chunk.
func TestWriteCutOff(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	old := p.Create(t, "f", "old")
	head := int64(len(chunkHead(chunkSize)))
	for _, checksum := range []checksum{leading, unannounced} {
		for _, at := range []int64{0, 2, head, 10000, head + chunkSize, head + chunkSize + 1, head + chunkSize + 2, head + chunkSize + 4} {
			// The sending half of the connection is closed, so that the server's verdict is heard.
			p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
				request, _ := httputil.DumpRequest(r, false) // it reads nothing
				conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(p.bucket.S3.Endpoint, "http://"))
				if tcp, ok := conn.(*net.TCPConn); ok {
					defer tcp.Close()
					_, err = io.Copy(tcp, io.MultiReader(bytes.NewReader(request), io.LimitReader(r.Body, at)))
					err = errors.Join(err, tcp.CloseWrite())
					_, _ = io.Copy(io.Discard, tcp) // until the server is done
				}
				if err != nil {
					t.Error(err)
				}
				return testenv.Fault{Status: http.StatusPreconditionFailed}
			})
			p.store.bucket.probes[objstore.Puts].can.checksum = checksum
			err := p.Try(t.Context(), "f", old.Tag, ufstest.Text(1, 2*chunkSize))
			p.proxy.Inject(nil)
			if now, _, _ := p.Current(t.Context(), "f"); err == nil || now.Tag != old.Tag {
				t.Errorf("checksum %d, cut at %d: the file is %+v (%v)", checksum, at, now, err)
				old = p.plant(t, "f", "old")
			}
		}
	}
}
