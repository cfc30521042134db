// Package workertest has a fake worker for the tests of the SDK. It speaks the real data
// plane, and makes up the bytes of a file from its ID.
package workertest

import (
	"cmp"
	"context"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// Worker serves made-up bytes over blockio.
type Worker struct {
	ID     block.WorkerID
	BootID string
	TCP    string
	Unix   string

	Opens, Reads, Closes atomic.Int64
	Replicas             atomic.Int64 // reads that asked for a replica
	Reported             atomic.Int64 // reads from other hosts
	Hinted               atomic.Int64 // bytes

	Handler blockio.Handler // serves instead of the Worker, if it is set

	declines atomic.Pointer[func(blockio.ReadRequest) bool]

	mu   sync.Mutex
	fail func(t *block.Ticket, e block.Extent) error
}

// Prefetch fails as a read would, or counts a report.
func (w *Worker) Prefetch(_ context.Context, t *block.Ticket, o blockio.PrefetchOptions) error {
	if o.WasRead {
		w.Reported.Add(1)
		return nil
	}
	err := (&file{w: w, t: t}).failure(block.Extent{Offset: o.Offset, Length: o.Length})
	if err == nil {
		w.Hinted.Add(o.Length)
	}
	return err
}

// DeclineIf makes it answer reads with errs.NoSpace where f says so.
func (w *Worker) DeclineIf(f func(blockio.ReadRequest) bool) { w.declines.Store(&f) }

// Serve runs the worker until stop. addr and socket may be "".
func (w *Worker) Serve(t testing.TB, addr, socket string) (stop func()) {
	t.Helper()
	if addr == "" {
		addr = "127.0.0.1:0"
	}
	cfg := blockio.DefaultServerConfig()
	cfg.DrainTimeout = 0
	if w.Handler == nil {
		w.Handler = w
	}
	s := blockio.NewServer(cfg, blockio.Identity{WorkerID: w.ID, BootID: w.BootID}, w.Handler, slog.New(slog.DiscardHandler), nil)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	listen := func(network, addr string) net.Listener {
		var lc net.ListenConfig
		l, err := lc.Listen(ctx, network, addr)
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			if err := s.Serve(ctx, l); err != nil {
				t.Error(err)
			}
		})
		return l
	}
	w.TCP = listen("tcp", addr).Addr().String()
	if socket != "" {
		w.Unix = socket
		listen("unix", socket)
	}
	stop = sync.OnceFunc(func() { cancel(); wg.Wait() })
	t.Cleanup(stop)
	return stop
}

// Info returns what a master would say of the worker.
func (w *Worker) Info(state string) *api.WorkerInfo {
	return &api.WorkerInfo{
		Id: string(w.ID), State: state,
		Addresses: &api.WorkerAddresses{Data: w.TCP, UnixSocket: w.Unix, BootId: w.BootID},
	}
}

// FailWith has f called before each read, which fails with its error.
func (w *Worker) FailWith(f func(t *block.Ticket, e block.Extent) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fail = f
}

// Open implements blockio.Handler.
func (w *Worker) Open(_ context.Context, t *block.Ticket) (blockio.File, error) {
	w.Opens.Add(1)
	return &file{w, t}, nil
}

type file struct {
	w *Worker
	t *block.Ticket
}

func (f *file) Read(_ context.Context, req blockio.ReadRequest, r blockio.Responder) error {
	f.w.Reads.Add(1)
	if req.Replica {
		f.w.Replicas.Add(1)
	}
	if declines := f.w.declines.Load(); declines != nil && (*declines)(req) {
		return errs.NoSpace
	}
	if err := f.failure(req.Extent); err != nil {
		return err
	}
	p := make([]byte, req.Extent.Length)
	Fill(p, f.t.FileID, req.Extent.Offset)
	g := f.t.Geometry()
	for page := g.PageOf(req.Extent.Offset); page < g.Pages(); page++ {
		e := g.Page(page)
		if e.Offset < req.Extent.Offset {
			continue
		}
		if e.End() > req.Extent.End() {
			break
		}
		r.PageCRC(page, block.Checksum(p[e.Offset-req.Extent.Offset:][:e.Length]))
	}
	return r.Write(p)
}

// Descriptor hands out nothing. It declines an optional replica if its read would fail.
func (f *file) Descriptor(_ context.Context, o blockio.DescriptorOptions) (fd *os.File, base, length int64, err error) {
	if o.Optional {
		err = f.failure(f.t.Geometry().Whole())
	}
	return nil, 0, 0, cmp.Or[error](err, errs.Unsupported)
}

func (f *file) failure(e block.Extent) error {
	f.w.mu.Lock()
	fail := f.w.fail
	f.w.mu.Unlock()
	if fail == nil {
		return nil
	}
	return fail(f.t, e)
}

func (f *file) Close() error {
	f.w.Closes.Add(1)
	return nil
}

// Fill makes up the bytes of a file at off.
func Fill(p []byte, id block.FileID, off int64) {
	table := noise()
	at := (binary.LittleEndian.Uint64(id[:])>>1 + uint64(off)) % uint64(len(table))
	for ; len(p) > 0; at = 0 {
		p = p[copy(p, table[at:]):]
	}
}

// noise is what all files are made of. Its length is prime, so that no two pages of a file are alike.
var noise = sync.OnceValue(func() []byte { //nolint:gochecknoglobals // never changed
	b := make([]byte, 1_048_573)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
})

// BytesOf returns all bytes of a file.
func BytesOf(t *block.Ticket) []byte {
	p := make([]byte, t.Length)
	Fill(p, t.FileID, 0)
	return p
}
