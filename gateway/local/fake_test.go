package local

import (
	"context"
	"io"
	"iter"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/local/localtest"
	"millrace/internal/errs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeClient is a cluster of files in memory. Those with a local file are cached on
// this host.
type fakeClient struct {
	mu     sync.Mutex
	files  map[string]*fakeVersion
	stats  int
	reads  int
	hang   bool // reads wait for the end of their context
	hanged chan struct{}
	known  map[string]*client.Entry
	fail   error  // of OpenEntry
	onRead func() // is called by each read

	prepared []*client.Entry
	fetched  []string
	recall   func(client.Recall)
}

type fakeVersion struct {
	e    *client.Entry
	data []byte
	disk *os.File

	recalled atomic.Bool // its descriptor is wanted back
	onClose  func()      // is called when a descriptor is given back
}

func newFakeClient() *fakeClient {
	return &fakeClient{files: map[string]*fakeVersion{}, known: map[string]*client.Entry{}, hanged: make(chan struct{}, 100)}
}

// add makes a version of a file; with dir it is cached there.
func (f *fakeClient) add(tb testing.TB, path, tag string, data []byte, dir string) *client.Entry {
	tb.Helper()
	t := &block.Ticket{MountID: 1, Path: path[1:], Tag: tag, Length: int64(len(data)), BlockSize: block.DefaultBlockSize}
	t.FileID = t.Derive()
	e := &client.Entry{
		Path: path, Size: t.Length, MTime: time.Unix(1700000000, 123), Tag: tag, FileID: t.FileID,
		BlockSize: t.BlockSize, MountID: 1, Ticket: t,
	}
	v := &fakeVersion{e: e, data: data}
	if dir != "" {
		name := filepath.Join(dir, t.FileID.String())
		if err := os.WriteFile(name, data, 0o600); err != nil {
			tb.Fatal(err)
		}
		var err error
		if v.disk, err = os.Open(name); err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() { v.disk.Close() })
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.files[path] = v
	return e
}

func (f *fakeClient) Stat(_ context.Context, path string, _ client.StatOptions) (*client.Entry, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stats++
	if v := f.files[path]; v != nil {
		return v.e, nil
	}
	for name := range f.files {
		if strings.HasPrefix(name, strings.TrimSuffix(path, "/")+"/") {
			return &client.Entry{Path: path, Dir: true}, nil
		}
	}
	return nil, errs.E(errs.NotFound, "stat", path, nil)
}

func (f *fakeClient) List(_ context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		f.mu.Lock()
		at := map[string]*client.Entry{}
		for name, v := range f.files {
			rest, ok := strings.CutPrefix(name, strings.TrimSuffix(path, "/")+"/")
			if !ok || !strings.HasPrefix(rest, o.Prefix) {
				continue
			}
			if dir, _, ok := strings.Cut(rest, "/"); ok && !o.Recursive {
				d := strings.TrimSuffix(name, rest) + dir
				at[d+"/"] = &client.Entry{Path: d, Dir: true}
				continue
			}
			at[name] = v.e
		}
		f.mu.Unlock()
		keys := make([]string, 0, len(at))
		for k := range at {
			if k > o.After {
				keys = append(keys, k)
			}
		}
		slices.Sort(keys)
		for i, k := range keys {
			if o.Limit > 0 && i == o.Limit || !yield(at[k], nil) {
				return
			}
		}
	}
}

func (f *fakeClient) ListUFS(context.Context) ([]client.UFSMount, error) {
	return []client.UFSMount{{Path: "/", URI: "s3://bucket/prefix"}}, nil
}

func (f *fakeClient) Known(path string) *client.Entry {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.known[path]
}

func (f *fakeClient) Remember(entries []*client.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range entries {
		if !e.Dir && !e.Ticket.Unsettled {
			f.known[e.Path] = e
		}
	}
}

func (f *fakeClient) OpenEntry(_ context.Context, e *client.Entry) (File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return nil, f.fail
	}
	return &fakeFile{f, e}, nil
}

type fakeFile struct {
	f *fakeClient
	e *client.Entry
}

func (r *fakeFile) Prefetch(context.Context) error {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	r.f.fetched = append(r.f.fetched, r.e.Path)
	return nil
}

func (r *fakeFile) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	r.f.mu.Lock()
	r.f.reads++
	v, hang, onRead := r.f.files[r.e.Path], r.f.hang, r.f.onRead
	r.f.mu.Unlock()
	if onRead != nil {
		onRead()
	}
	if hang {
		r.f.hanged <- struct{}{}
		<-ctx.Done()
		return 0, errs.Wrap(ctx.Err(), "read", r.e.Path)
	}
	if v == nil || v.e.FileID != r.e.FileID {
		r.f.mu.Lock()
		delete(r.f.known, r.e.Path)
		r.f.mu.Unlock()
		return 0, errs.E(errs.Stale, "read", r.e.Path, nil)
	}
	n := copy(p, v.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (r *fakeFile) Close() error { return nil }

func (f *fakeClient) Descriptors(_ context.Context, entries []*client.Entry) []Descriptor {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := make([]Descriptor, len(entries))
	for i, e := range entries {
		if e == nil {
			continue
		}
		if v := f.files[e.Path]; v != nil && v.disk != nil && v.e.FileID == e.FileID {
			out[i] = fakeDescriptor{v}
		}
	}
	return out
}

type fakeDescriptor struct{ v *fakeVersion }

func (d fakeDescriptor) FD() int                                 { return int(d.v.disk.Fd()) }
func (d fakeDescriptor) Extent() (base, length int64)            { return 0, d.v.e.Size }
func (d fakeDescriptor) ReadAt(p []byte, off int64) (int, error) { return d.v.disk.ReadAt(p, off) }
func (d fakeDescriptor) Count(int64)                             {}
func (d fakeDescriptor) ID() block.FileID                        { return d.v.e.FileID }
func (d fakeDescriptor) IsRecalled() bool                        { return d.v.recalled.Load() }

func (d fakeDescriptor) Close() error {
	if d.v.onClose != nil {
		d.v.onClose()
	}
	return nil
}

func (f *fakeClient) PrepareDescriptors(entries []*client.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.prepared = append(f.prepared, entries...)
}

func (f *fakeClient) OnRecall(sendRecall func(client.Recall)) (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.recall = sendRecall
	return func() {}
}

// recalled is what a worker wants back.
func (f *fakeClient) recalled(r client.Recall) {
	f.mu.Lock()
	sendRecall := f.recall
	f.mu.Unlock()
	sendRecall(r)
}

func (f *fakeClient) SubmitLoad(context.Context, []string) (string, error) { return "j1", nil }

func (f *fakeClient) Job(_ context.Context, id string) (client.Job, error) {
	if id != "j1" {
		return client.Job{}, errs.E(errs.NotFound, "look up load job", id, nil)
	}
	return client.Job{ID: id, State: client.JobRunning}, nil
}

func (f *fakeClient) WatchJob(ctx context.Context, id string) iter.Seq2[client.Job, error] {
	return func(yield func(client.Job, error) bool) {
		if !yield(f.Job(ctx, id)) {
			return
		}
		<-ctx.Done()
		yield(client.Job{}, ctx.Err())
	}
}

func (f *fakeClient) CancelJob(_ context.Context, id string) (client.Job, error) {
	return client.Job{ID: id, State: client.JobCanceled}, nil
}

// gateway is a server under test.
type gateway struct {
	*Server

	socket string
	stop   func()
}

func serve(tb testing.TB, c Client, change ...func(*Config, *Deps)) *gateway {
	tb.Helper()
	socket := filepath.Join(tb.TempDir(), "s")
	l, err := new(net.ListenConfig).Listen(tb.Context(), "unix", socket)
	if err != nil {
		tb.Fatal(err)
	}
	cfg, deps := DefaultConfig(), Deps{Client: c, Listener: l, Version: "test"}
	for _, f := range change {
		f(&cfg, &deps)
	}
	s, err := New(cfg, deps, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(tb.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	g := &gateway{s, socket, sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			tb.Error(err)
		}
	})}
	tb.Cleanup(g.stop)
	return g
}

func (g *gateway) dial(tb testing.TB) *localtest.Conn {
	tb.Helper()
	c, err := localtest.Dial(tb.Context(), g.socket)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { c.Close() })
	return c
}
