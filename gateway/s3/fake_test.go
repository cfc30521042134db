package s3

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// fakeMount is the under-store mount that a fakeCluster has unless a test says otherwise.
const fakeMount = 7

// fakeCluster is a Client whose files are in memory, and lent from a file of this host
// if lends is set.
type fakeCluster struct {
	t      testing.TB
	mounts []client.UFSMount

	mu      sync.Mutex
	files   map[string]*fakeFile
	lists   []client.ListOptions
	lends   bool
	opened  int
	onOpen  func(path string)
	onEntry func(path string) error // ends a list in place of an entry
	leftOut []client.LeftOut        // of all lists, in their order
	failure error                   // of the next opens
	shared  []*os.File

	remembered int
}

type fakeFile struct {
	of    *fakeCluster
	entry client.Entry
	data  []byte
	// What its reads fail with from failAt on.
	failAt int64
	fail   error
	shared *os.File // where it is lent from
	base   int64
	short  int64 // so many bytes are missing at the shared file's end
}

func newFakeCluster(t testing.TB) *fakeCluster {
	t.Helper()
	c := &fakeCluster{t: t, files: map[string]*fakeFile{}, mounts: []client.UFSMount{{ID: fakeMount, Path: "/m", URI: "s3://b"}}}
	t.Cleanup(func() { // when the server has ended
		for _, f := range c.shared {
			if at, err := f.Seek(0, io.SeekCurrent); at != 0 || err != nil {
				t.Errorf("the position of a shared file was moved to %d (%v)", at, err)
			}
			f.Close()
		}
	})
	return c
}

func (c *fakeCluster) put(p string, data []byte) *fakeFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	sum := md5.Sum(data)
	f := &fakeFile{of: c, data: data, entry: client.Entry{
		Path: p, Size: int64(len(data)), Tag: hex.EncodeToString(sum[:]), BlockSize: 64 << 20, MountID: fakeMount,
		MTime: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), ValidUntil: time.Now().Add(time.Minute),
	}}
	c.files[p] = f
	return f
}

func (c *fakeCluster) Open(_ context.Context, p string) (File, error) {
	if c.onOpen != nil {
		c.onOpen(p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.opened++
	if c.failure != nil {
		return nil, errs.Wrap(c.failure, "stat", p)
	}
	if f := c.files[p]; f != nil {
		return f, nil
	}
	return nil, errs.E(errs.NotFound, "stat", p, nil)
}

func (c *fakeCluster) Stat(_ context.Context, p string, _ client.StatOptions) (*client.Entry, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.files[p]; f != nil {
		return &f.entry, nil
	}
	for name := range c.files {
		if nspath.Within(name, p) {
			return &client.Entry{Path: p, Dir: true}, nil
		}
	}
	return nil, errs.E(errs.NotFound, "stat", p, nil)
}

func (c *fakeCluster) ListUFS(context.Context) ([]client.UFSMount, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.mounts), nil
}

// Known knows nothing: each file is asked for.
func (c *fakeCluster) Known(string) *client.Entry { return nil }

func (c *fakeCluster) Remember(entries []*client.Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remembered += len(entries)
}

func (*fakeCluster) PrepareCached([]*client.Entry) {}

// List does what client.ListOptions says.
func (c *fakeCluster) List(_ context.Context, p string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lists = append(c.lists, o)
	dir := strings.TrimSuffix(p, "/") + "/"
	found := map[string]*client.Entry{} // by the path that orders
	for name, f := range c.files {
		rest, ok := strings.CutPrefix(name, dir)
		if !ok || !strings.HasPrefix(rest, o.Prefix) {
			continue
		}
		if first, _, deep := strings.Cut(rest, "/"); deep && !o.Recursive {
			found[dir+first+"/"] = &client.Entry{Path: dir + first, Dir: true}
			continue
		}
		found[name] = &f.entry
	}
	return func(yield func(*client.Entry, error) bool) {
		if len(found) == 0 && o.Prefix == "" {
			yield(nil, errs.E(errs.NotFound, "list", p, nil))
			return
		}
		n, left := 0, c.leftOut
		if o.LeftOut == nil {
			o.LeftOut = func(client.LeftOut) {}
		}
		for _, name := range slices.Sorted(maps.Keys(found)) {
			if name <= o.After {
				continue
			}
			for ; len(left) > 0 && left[0].Path < name; left = left[1:] {
				o.LeftOut(left[0])
			}
			if base, isDir := strings.CutSuffix(name, "/"); isDir && found[base] != nil {
				o.LeftOut(client.LeftOut{Path: name, Err: errs.Unsupported}) // as under-stores do
				continue
			}
			if c.onEntry != nil {
				if err := c.onEntry(name); err != nil {
					yield(nil, err)
					return
				}
			}
			if !yield(found[name], nil) {
				return
			}
			if n++; n == o.Limit {
				return
			}
		}
		for _, name := range left {
			o.LeftOut(name)
		}
	}
}

func (f *fakeFile) Entry() *client.Entry { return &f.entry }

// SeekLocal puts the data into a file of this host, behind other bytes.
func (f *fakeFile) SeekLocal(context.Context) {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	if !f.of.lends || f.shared != nil {
		return
	}
	shared, err := os.Create(filepath.Join(f.of.t.TempDir(), "shared"))
	if err == nil {
		f.base = 4099
		_, err = shared.WriteAt(f.data[:int64(len(f.data))-f.short], f.base)
	}
	if err != nil {
		f.of.t.Error(err)
		return
	}
	f.of.shared = append(f.of.shared, shared)
	f.shared = shared
}

func (f *fakeFile) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if f.fail != nil && off+int64(len(p)) > f.failAt {
		return 0, errs.Wrap(f.fail, "read", f.entry.Path)
	}
	n := copy(p, f.data[min(off, int64(len(f.data))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *fakeFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	if f.shared == nil || len(p) < httpd.LendWorth {
		n, err := f.ReadAtContext(ctx, p, off)
		return n, nil, err
	}
	return len(p), &fakeLoan{fd: int(f.shared.Fd()), off: f.base + off}, nil
}

func (f *fakeFile) Close() error { return nil }

type fakeLoan struct {
	fd  int
	off int64
}

func (l *fakeLoan) FD() int       { return l.fd }
func (l *fakeLoan) Offset() int64 { return l.off }
func (l *fakeLoan) Release()      { l.fd = -1 }

// serve runs a gateway on loopback until the test ends, and returns its URL.
func serve(t testing.TB, c Client, change func(*Config)) string {
	t.Helper()
	cfg := DefaultConfig()
	if change != nil {
		change(&cfg)
	}
	l := listen(t, "127.0.0.1:0")
	s, err := New(cfg, c, l, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	return run(t, s)
}

// run runs a gateway until the test ends, and returns its URL.
func run(t testing.TB, s *Server) string {
	t.Helper()
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return "http://" + s.http.Addr().String()
}

// anyAddress is a listener that says that everybody reaches it, and is on loopback.
type anyAddress struct{ net.Listener }

func (anyAddress) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 7790} }

func listen(t testing.TB, address string) net.Listener {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// answer is what came back.
type answer struct {
	status int
	header http.Header
	body   string
	err    error // of the body
}

// code returns the S3 code of an error.
func (a answer) code() string {
	_, rest, _ := strings.Cut(a.body, "<Code>")
	code, _, _ := strings.Cut(rest, "</Code>")
	return code
}

// ask sends a request; headers are NAME: VALUE.
func ask(t testing.TB, method, url string, headers ...string) answer {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if req.Header.Add(name, value); name == "Host" {
			req.Host = value
		}
	}
	tr := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return answer{status: resp.StatusCode, header: resp.Header, body: string(body), err: err}
}

// pattern returns n bytes of which no two places look alike.
func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*7 ^ i>>8*13 ^ i>>16*31)
	}
	return b
}
