package members

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/longcall"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
)

// maxAsked bounds the workers that one call asks at a time.
const maxAsked = 16

// Pool holds one gRPC connection to each worker that was asked for
// something. It is safe for concurrent use.
type Pool struct {
	// Timeout is how long a call to a worker may go without progress.
	Timeout time.Duration

	security security.Transport
	log      *slog.Logger

	mu     sync.Mutex
	conns  map[string]*workerConn // by worker ID
	closed bool
}

type workerConn struct {
	address string
	conn    *grpc.ClientConn
}

// NewPool returns a pool without connections.
func NewPool(s security.Transport, timeout time.Duration, log *slog.Logger) *Pool {
	return &Pool{Timeout: timeout, security: s, log: log, conns: make(map[string]*workerConn)}
}

// Client returns a client of the worker.
func (p *Pool) Client(w Worker) (api.WorkerServiceClient, error) {
	conn, err := p.Conn(w)
	if err != nil {
		return nil, err
	}
	return api.NewWorkerServiceClient(conn), nil
}

// Conn returns the connection to the worker. One to an address that the worker has left is
// closed, which breaks off what still uses it.
func (p *Pool) Conn(w Worker) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, errs.E(errs.Unavailable, "connect", w.Address, await.ErrStopping)
	}
	c := p.conns[w.ID]
	if c != nil && c.address == w.Address {
		return c.conn, nil
	}
	conn, err := rpcconn.Dial(w.Address, p.security)
	if err != nil {
		return nil, err
	}
	if c != nil {
		// It fails only if it was closed before.
		_ = c.conn.Close()
	}
	p.conns[w.ID] = &workerConn{address: w.Address, conn: conn}
	return conn, nil
}

// Close closes all connections.
func (p *Pool) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	var found []error
	for _, c := range p.conns {
		found = append(found, c.conn.Close())
	}
	return errors.Join(found...)
}

// Ask makes calls to one worker.
type Ask func(context.Context, Worker, api.WorkerServiceClient) error

// Each asks every one of the workers, a bounded number at a time. A unary call may take as long as it
// makes progress, which is reported to ctx. The errors are joined, each naming its worker.
func (p *Pool) Each(ctx context.Context, workers []Worker, ask Ask) error {
	return p.each(workers, func(w Worker, cc *grpc.ClientConn) error {
		return ask(ctx, w, api.NewWorkerServiceClient(longcall.Conn(cc, p.Timeout)))
	})
}

// EachWithin is Each with a fixed timeout for each worker, for work that does not grow with the data.
func (p *Pool) EachWithin(ctx context.Context, workers []Worker, timeout time.Duration, ask Ask) error {
	return p.each(workers, func(w Worker, cc *grpc.ClientConn) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return ask(ctx, w, api.NewWorkerServiceClient(cc))
	})
}

func (p *Pool) each(workers []Worker, call func(Worker, *grpc.ClientConn) error) error {
	var g errgroup.Group
	g.SetLimit(maxAsked)
	found := make([]error, len(workers))
	for i, w := range workers {
		g.Go(func() error {
			cc, err := p.Conn(w)
			if err == nil {
				err = call(w, cc)
			}
			found[i] = errs.Wrap(err, "ask worker", w.ID+" at "+w.Address)
			return nil
		})
	}
	_ = g.Wait() // its functions return no error
	return errors.Join(found...)
}

// RetryOnce repeats a call to a worker that was unavailable: the connection may have died
// unnoticed long before. The call must be idempotent.
func RetryOnce[R any](ctx context.Context, ask func() (R, error)) (R, error) {
	reply, err := ask()
	if errs.KindOf(err) == errs.Unavailable && ctx.Err() == nil {
		return ask()
	}
	return reply, err
}

// CachedBlocks says how much of a file's blocks is cached, and where.
type CachedBlocks struct {
	blocks map[uint32]*api.BlockLocation
	Held   int64 // by all workers together, with copies
}

// Sum returns the bytes of the file that are cached somewhere, each once.
func (c *CachedBlocks) Sum() int64 {
	var n int64
	for _, b := range c.blocks {
		n += b.GetCachedBytes()
	}
	return n
}

// Cached asks the workers how much of each file they have. A worker that
// does not answer counts as one that has nothing, since the answer is of a
// moment anyway; silent has the IDs of such workers.
func (p *Pool) Cached(ctx context.Context, workers []Worker, ids [][]byte) (files []CachedBlocks, silent map[string]bool) {
	files = make([]CachedBlocks, len(ids))
	if len(ids) == 0 {
		return files, nil
	}
	silent = make(map[string]bool)
	for _, w := range workers {
		silent[w.ID] = true
	}
	var mu sync.Mutex
	_ = p.Each(ctx, workers, func(ctx context.Context, w Worker, c api.WorkerServiceClient) error {
		reply, err := RetryOnce(ctx, func() (*api.CachedReply, error) { return c.Cached(ctx, &api.CachedRequest{FileIds: ids}) })
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		delete(silent, w.ID)
		for i, f := range reply.GetFiles()[:min(len(reply.GetFiles()), len(files))] {
			files[i].add(w.ID, f)
		}
		return nil
	})
	return files, silent
}

func (c *CachedBlocks) add(worker string, f *api.CachedFile) {
	for _, b := range f.GetBlocks() {
		if b.GetBytes() <= 0 {
			continue
		}
		if c.blocks == nil {
			c.blocks = make(map[uint32]*api.BlockLocation)
		}
		l := c.blocks[b.GetIndex()]
		if l == nil {
			l = &api.BlockLocation{Index: b.GetIndex()}
			c.blocks[b.GetIndex()] = l
		}
		c.Held += b.GetBytes()
		// Replicas hold the same pages, mostly: the sum would count them twice.
		l.CachedBytes = max(l.CachedBytes, b.GetBytes())
		l.Workers = append(l.Workers, worker)
	}
}

// Sorted returns the blocks in order.
func (c *CachedBlocks) Sorted() []*api.BlockLocation {
	return slices.SortedFunc(maps.Values(c.blocks), func(a, b *api.BlockLocation) int {
		return cmp.Compare(a.GetIndex(), b.GetIndex())
	})
}

// Sum adds up what workers say.
type Sum struct {
	mu           sync.Mutex
	files, bytes int64
}

// Add adds the answer of one worker.
func (s *Sum) Add(files, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files += files
	s.bytes += bytes
}

// Get returns the sums.
func (s *Sum) Get() (files, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files, s.bytes
}

// Drop has the workers drop what they cache of a mount that was removed, or, with 0,
// of all those, and adds it to sum. It fails if one that may be alive fails: what that
// has goes when it expires.
func (p *Pool) Drop(ctx context.Context, workers []Worker, id uint64, sum *Sum) error {
	return p.Each(ctx, workers, func(ctx context.Context, _ Worker, w api.WorkerServiceClient) error {
		d, err := RetryOnce(ctx, func() (*api.DropReply, error) { return w.Drop(ctx, &api.DropRequest{MountId: id}) })
		sum.Add(d.GetFiles(), d.GetBytes())
		return err
	})
}

// EachPlace asks each of the workers about each place at and below a path.
func (p *Pool) EachPlace(ctx context.Context, st *fsm.State, path string, workers []Worker, ask func(context.Context, api.WorkerServiceClient, namespace.Place) error) error {
	places := namespace.Covering(st, path)
	if len(places) == 0 && path != "/" {
		return errs.E(errs.NotFound, "", path, errors.New("no under-store is bound here"))
	}
	return p.Each(ctx, workers, func(ctx context.Context, _ Worker, c api.WorkerServiceClient) error {
		for _, at := range places {
			if err := ask(ctx, c, at); err != nil {
				return err
			}
		}
		return nil
	})
}
