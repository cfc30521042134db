// Package loader runs the tasks of load jobs on a worker.
//
// An item of a task waits for admission, reserves space for all its missing pages, and gets
// them from the same fetcher as readers do, at a lower priority. The loader also keeps a claim
// on what each job has cached, and tells the master what of that was lost.
//
// Invariants:
//   - An item for which there is no space costs the under-store nothing.
//   - What an open job has loaded or found is not evicted for what jobs load next.
package loader

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/layout"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/loadjob"
	"millrace/tier"
)

// cacheShare is the part of the cache that the running items of one mount may cover: more
// would evict each other's pages as they arrive.
const cacheShare = 4

// Config is what a Loader needs.
type Config struct {
	Worker  block.WorkerID // for error messages
	Tier    *tier.Store
	Fetcher *fetch.Fetcher
	Source  origin.Origin // what pages are verified against; no cache
	Layouts *layout.Table
	// Accept checks a ticket, and returns when the tier knows the rules for its mount.
	Accept func(context.Context, *block.Ticket) error
	// Window returns the window of a mount's requests.
	Window func(mount uint64) *admit.Window

	Concurrency int   // items of one mount that may run at a time
	Capacity    int64 // of the largest cache directory
}

// Loader runs load tasks. It is safe for concurrent use.
type Loader struct {
	cfg    Config
	loads  *admit.Loads
	claims *claims
}

// New returns a loader that is ready to use.
func New(cfg Config) *Loader {
	return &Loader{cfg: cfg, loads: admit.NewLoads(cfg.Concurrency, max(cfg.Capacity/cacheShare, 1), cfg.Window), claims: newClaims(cfg.Tier)}
}

// Load loads one extent that belongs to no job. It returns how many bytes it fetched, and how
// many were cached already.
func (l *Loader) Load(ctx context.Context, t *block.Ticket, e block.Extent) (loaded, cached int64, err error) {
	job := l.loads.Join("", 0)
	defer job.Leave()
	return (&task{Config: &l.cfg, job: job}).Load(ctx, t, e)
}

// Join is admit.Loads.Join, for the tasks of copy jobs.
func (l *Loader) Join(job string, bandwidth int64) *admit.Job { return l.loads.Join(job, bandwidth) }

// RunTask runs the items of a task, and calls send with the result of each.
func (l *Loader) RunTask(ctx context.Context, in *api.LoadTask, send func(*api.LoadResult) error) error {
	job := l.loads.Join(in.GetJobId(), in.GetBandwidth())
	defer job.Leave()
	k := &task{
		Config: &l.cfg, job: job, claim: l.claims.of(in),
		medium: tier.Medium(in.GetMedium()), verifies: in.GetVerify(), copies: map[*block.Ticket]bool{},
	}
	report := func(r loadjob.Result) error { return send(resultProto(r)) }
	items := make([]loadjob.Item, 0, len(in.GetItems()))
	for _, item := range in.GetItems() {
		t, err := block.ParseTicket(item.GetTicket())
		if err != nil {
			if err := report(loadjob.Result{Number: item.GetNumber(), Err: errs.E(errs.Invalid, "load", "", err)}); err != nil {
				return err
			}
			continue
		}
		k.copies[t] = item.GetReplica()
		items = append(items, loadjob.Item{Number: item.GetNumber(), Ticket: t, FirstBlock: item.GetFirstBlock(), BlockCount: item.GetBlockCount()})
	}
	return loadjob.RunTask(ctx, items, k, l.cfg.Concurrency, report)
}

func resultProto(r loadjob.Result) *api.LoadResult {
	out := &api.LoadResult{Number: r.Number, LoadedBytes: r.Loaded, CachedBytes: r.Cached}
	if r.Err != nil {
		out.Error = strings.ToValidUTF8(r.Err.Error(), "\uFFFD") // it may name a file
		_, out.ByRule = errors.AsType[*tier.RuleError](r.Err)
		out.ErrorKind = uint32(cmp.Or(errs.KindOf(r.Err), errs.Internal)) // 0 says that there is none
	}
	return out
}
