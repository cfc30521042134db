// Package route sends the reads and writes of a client to the workers. It owns the
// membership, the pipelined connections to each worker, and the access token that goes
// with them.
//
// A read goes to the owner of its block, or before that to a worker of this host that keeps
// a replica, or to any of those that serve a hot block. If that worker fails, its circuit
// breaker opens and the next owner is asked, which reads through to the under-store. If it
// is slower than it used to be, the read is hedged: the next owner is asked as well.
//
// The worker of this host, the keeper, declines to keep a replica unless it has evidence for one (replica.go).
// That is no failure: the open file is read from the owners, and the keeper is asked again a second later,
// or when an owner says that several hosts read the file. What was read from other hosts is reported to the
// keeper in batches (reports.go). While it declines nearly all small files, it is not asked about them (bypass.go).
//
// Invariants:
//   - A Reader reads one version. Its ticket is only replaced by one for the same file ID.
//   - A read that succeeds at its first worker asks no master.
//   - Hedges are limited to Config.HedgeShare of the reads, except for a worker that is
//     not expected to answer, and a few for reads that have waited very long. None begins
//     before Config.HedgeThreshold.
//   - The membership of a cluster never goes back to an older epoch.
//
// # Failover and hedging
//
// While the under-store works, reads need only one responsive worker.
//   - A request fails. The reader tries the next owner immediately. A circuit breaker makes the failed worker a
//     last resort for 1 s, doubling with each failure up to 10 s. Then one request probes it, and a response
//     closes the breaker.
//   - A read is slow: above that worker's recent p95, and at least 0.1 s. The reader sends a hedged request to the
//     next owner, and takes the first response. client.hedge_share limits hedging to 5 % of reads, except for
//     workers that have failed, lost three such races in a row, or are suspect. Neighboring reads of one file that
//     waited together are one race. millrace_client_hedges_total counts these requests. On a host with a
//     worker, large files are hedged later.
//   - The second worker is slow too. The reader tries a third, and so on. A slow worker that does not answer a new
//     connection within 1 s either is treated as partitioned or frozen, and the hedging limit does not apply. If
//     all others have failed, the reader retries them rather than wait for it.
//   - A read has waited 2 s since its last request. It goes to another worker regardless, up to 16 reads at a time
//     per client. This helps when all readers are stuck on a worker whose under-store hangs.
//   - The under-store refuses one worker, or hides a file from it. The reader tries each other owner once, since
//     one worker may have wrong keys or lack a file system (ufs.md).
//   - No worker answers. Each attempt times out after client.read_timeout, and the read after
//     client.read_retry_for.
//
// client.hedge_threshold raises the 0.1 s, and postpones the first hedge of a read whatever its reason. Use it if
// cold reads normally take seconds or saturate the link, since each hedge may fetch the bytes again.
//
// performance.md has measured failover times.
package route

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Config holds the settings of client.Config that concern workers.
type Config struct {
	HostID   string // a worker with the same one is on this host; empty: none is
	Security security.Transport
	Passive  bool // Run is not called, so nothing waits for an access token

	Owners          int
	HedgeShare      float64
	HedgeThreshold  time.Duration
	ReadTimeout     time.Duration
	TCPConnections  int
	UnixConnections int
	IdleHandles     int
}

// Masters is what a Router follows at the masters.
type Masters interface {
	// WatchMembership calls each with every version of the membership, until the stream ends.
	WatchMembership(ctx context.Context, each func(*api.Membership)) error
	// AccessToken asks for a new token.
	AccessToken(ctx context.Context) (*api.GetPassReply, error)
}

// Deps is what a Router needs of its client.
type Deps struct {
	Masters Masters
	// Stat returns the current version of a file, with a new ticket.
	Stat func(ctx context.Context, path string) (Version, error)
	// Background runs a function in a goroutine of the client, or reports false.
	Background func(func(context.Context)) bool
	Log        *slog.Logger
}

// Router is a client's way to the workers. It is safe for concurrent use.
type Router struct {
	metadataBuffers sync.Pool // *[objmeta.MaxSize]byte
	cfg             Config
	deps            Deps
	clock           clock
	members         *members
	workers         *workers
	bypass          *bypass
	reports         *reports

	hedges      *budget
	hedgesBegun atomic.Int64
	hedgesWon   atomic.Int64
}

// New returns a router. It knows no workers before Run.
func New(cfg Config, deps Deps) *Router {
	r := &Router{cfg: cfg, deps: deps, clock: newClock(), hedges: newBudget(cfg.HedgeShare)}
	r.bypass, r.reports = newBypass(), newReports()
	r.workers = newWorkers(&r.cfg)
	r.members = newMembers(deps.Masters, r.workers.local, deps.Log, r.workers.keep)
	return r
}

// Run follows the membership, renews the access token and reports reads to the keepers, until ctx ends.
func (r *Router) Run(ctx context.Context) {
	var g sync.WaitGroup
	g.Go(func() { r.workers.tokens.run(ctx, r.deps.Masters.AccessToken) })
	g.Go(func() { r.sendReports(ctx) })
	r.members.run(ctx)
	g.Wait()
}

// Close closes all connections. Requests in flight fail.
func (r *Router) Close() { r.workers.close() }

// HedgesBegun returns how many hedged requests were sent.
func (r *Router) HedgesBegun() int64 { return r.hedgesBegun.Load() }

// HedgesWon returns how many reads were answered by a hedged request.
func (r *Router) HedgesWon() int64 { return r.hedgesWon.Load() }

// Denies reports whether the client has an access token that does not let it read path.
func (r *Router) Denies(ctx context.Context, path string) bool {
	t := r.workers.tokens.get(ctx)
	return t != nil && !t.rights.May(access.Read, path)
}

// Capacity returns how many bytes the workers that own blocks can cache. It never waits.
func (r *Router) Capacity() int64 {
	m, _ := r.members.now()
	if m == nil {
		return 0
	}
	var sum uint64
	for _, w := range m.placement.Workers {
		sum += w.Weight
	}
	return int64(min(sum, math.MaxInt64))
}

// SmallestCache returns the least capacity of a worker that owns blocks, or 0. It never waits.
func (r *Router) SmallestCache() int64 {
	if m, _ := r.members.now(); m != nil {
		return int64(min(m.leastWeight, math.MaxInt64))
	}
	return 0
}

// WorkerIDs returns the IDs of all workers, sorted.
func (r *Router) WorkerIDs(ctx context.Context) ([]block.WorkerID, error) {
	m, _, err := r.members.wait(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(m.members)), nil
}

// Place is where a worker runs.
type Place struct {
	ID              block.WorkerID
	Address, HostID string
	Here            bool
}

// Places returns those of all workers.
func (r *Router) Places(ctx context.Context) (all []Place, _ error) {
	m, _, err := r.members.wait(ctx)
	if err != nil {
		return nil, err
	}
	for id, w := range m.members {
		all = append(all, Place{ID: id, Address: w.data, HostID: w.bootID, Here: w.bootID != "" && w.bootID == r.cfg.HostID})
	}
	return all, nil
}

// Worker returns the worker that has an ID.
func (r *Router) Worker(ctx context.Context, id block.WorkerID) (*Worker, error) {
	m, _, err := r.members.wait(ctx)
	if err != nil {
		return nil, err
	}
	w, ok := m.members[id]
	if !ok {
		return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("worker %s has left the cluster", id))
	}
	return r.workers.get(&w)
}
