package scheduler

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// A job succeeds only if all that it loaded or found is still cached. Workers record what is
// evicted. If one cannot tell, because it started after the job or was lost, the job goes over
// all its files once more: a cached file costs only the question, and the rest is loaded.
//
// In the first round nothing that is cached at the job's paths is evicted for the job, which
// may still come to it. If files found no space then, and stale files are left at these paths,
// a second round tries them again. It also covers replaced files that loadjob.Recheck has
// missed.
const maxRounds = 3

// errRestarts is why a job fails that nobody can vouch for.
var errRestarts = errors.New("workers were started again or lost each time that the job went over its files, so that nobody knows what is cached; see `millrace workers ls`, and load again when they stay")

// errEvicted is why a file that was loaded or found is not cached in the end.
var errEvicted = errs.E(errs.NotCached, "", "", errors.New("it did not stay in the cache until the job's end: reads needed its space, it was freed, or its disk failed"))

// losses is what workers say of a job at its end.
type losses struct {
	mu    sync.Mutex
	files map[string]*api.LostFile // by file ID
	more  members.Sum              // without names
	asked map[string]bool          // workers that answered
	blind bool                     // one of them has not kept account for as long as the round takes
	space bool                     // one of them has files that may be evicted for the rest of the job
}

// audit asks the workers what of the round is no longer cached, and enters it. sure is false if
// there may be more that nobody knows of, space is true if space can be made for what failed.
// The error is ctx's.
func (r *jobRun) audit(ctx context.Context) (sure, space bool, err error) {
	if p := r.tracker().Live(); p.Files.Loaded+p.Files.AlreadyCached == 0 && !r.full.Load() || r.plan.Options.MetadataOnly {
		return true, false, nil
	}
	l := losses{files: make(map[string]*api.LostFile), asked: make(map[string]bool)}
	for try := 1; ; try++ {
		// One that is silent may come back with all that it has. If it does not, it
		// is lost after a while, and not asked for any more.
		silent := slices.DeleteFunc(r.s.Members.Reachable(), func(p members.Worker) bool { return l.asked[p.ID] })
		if len(silent) == 0 {
			break
		}
		if err := r.ask(ctx, silent, &l); err == nil {
			break
		} else if ctx.Err() != nil {
			return false, false, ctx.Err()
		} else if try == 1 {
			r.s.Log.Info("a load job waits for workers to say what is cached", "job", r.job.ID, "error", err)
			r.waitFor(waitAudit)
		}
		if err := await.Sleep(ctx, r.s.Clock, backoff(try)); err != nil {
			return false, false, err
		}
	}
	r.enter(ctx, &l)
	for _, id := range append(r.used(), r.s.Members.HeardSince(r.began)...) {
		l.blind = l.blind || !l.asked[id]
	}
	return !l.blind, l.space, ctx.Err()
}

// ask collects what workers lost. Its error is that of workers that did not
// answer.
func (r *jobRun) ask(ctx context.Context, workers []members.Worker, l *losses) error {
	took, full := r.s.Clock.Now().Sub(r.began), r.full.Load()
	open, index := r.s.open()
	return r.s.Workers.Each(ctx, workers, func(ctx context.Context, w members.Worker, c api.WorkerServiceClient) error {
		reply, err := members.RetryOnce(ctx, func() (*api.LoadLossesReply, error) {
			return c.LoadLosses(ctx, &api.LoadLossesRequest{JobId: r.job.ID, LackedRoom: full, OpenJobs: open, JobsIndex: index})
		})
		l.mu.Lock()
		defer l.mu.Unlock()
		if err != nil {
			return err
		}
		l.asked[w.ID] = true
		l.blind = l.blind || time.Duration(reply.GetAccountMs())*time.Millisecond < took.Truncate(time.Millisecond)
		l.space = l.space || reply.GetMoreRoom()
		l.more.Add(reply.GetMoreFiles(), reply.GetMoreBytes())
		for _, f := range reply.GetFiles() {
			if before := l.files[string(f.GetFileId())]; before != nil { // other blocks of the same file
				f.Bytes += before.GetBytes()
			}
			l.files[string(f.GetFileId())] = f
		}
		return nil
	})
}

// enter enters losses into the sums and the names of the job, but for those that
// other workers make up for.
func (r *jobRun) enter(ctx context.Context, l *losses) {
	paths, failed := r.own(ctx, l)
	inOrder := slices.SortedFunc(maps.Keys(l.files), func(a, b string) int {
		return cmp.Or(bytes.Compare(l.files[a].GetPath(), l.files[b].GetPath()), cmp.Compare(a, b))
	})
	for ids := range slices.Chunk(inOrder, lostAtOnce) {
		request := make([][]byte, len(ids))
		for i, id := range ids {
			request[i] = []byte(id)
		}
		cached, err := r.s.Workers.Cached(ctx, r.s.Members.Live(), request)
		if err != nil {
			r.s.Log.Debug("a worker did not say what it has", "error", err)
		}
		for i, id := range ids {
			f := l.files[id]
			missing := min(f.GetBytes(), f.GetLength())
			if r.plan.Options.Replicas <= 1 { // else the others are to have it, too
				missing = min(missing, f.GetLength()-cached[i].Sum())
			}
			if missing <= 0 {
				continue
			}
			lost := loadjob.Failure{Path: paths[id], Err: errEvicted}
			r.full.Store(true)
			files := int64(1)
			if failed[lost.Path] {
				files = 0
			}
			r.tracker().Lose(lost, files, missing)
		}
	}
	if files, size := l.more.Get(); files > 0 {
		r.full.Store(true)
		r.tracker().Lose(loadjob.Failure{Err: errEvicted}, files, size)
	}
}

// own takes from the losses what is not the job's: workers tell jobs apart up to a number
// of them, and then name files of others. Nor are versions that were replaced. It returns
// the paths of the rest by file ID, and which of these paths had failed already.
func (r *jobRun) own(ctx context.Context, l *losses) (paths map[string]string, failed map[string]bool) {
	if len(l.files) == 0 {
		return nil, nil
	}
	paths, failed = make(map[string]string), make(map[string]bool)
	st, scope := r.s.Raft.State(), r.plan.Scope()
	for id, f := range l.files {
		p := string(f.GetPath())
		if m, ok := st.MountByID(f.GetMountId()); ok {
			if p = namespace.Absolute(string(m.Path), p); !scope.Covers(p) || r.recheck.Outdated(p, f.GetFileId()) {
				delete(l.files, id)
				continue
			}
		}
		paths[id], failed[p] = p, false
	}
	known := r.collector().Failures()
	for f, err := range r.s.Files.Each(ctx, 0, known.Told, known.Held) {
		if _, lost := failed[string(f.Path)]; lost && err == nil {
			failed[string(f.Path)] = true
		}
	}
	return paths, failed
}

// lostAtOnce is how many files the workers are asked about at a time.
const lostAtOnce = 10_000

// used returns the workers that loaded or found something in this round.
func (r *jobRun) used() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ids []string
	for id, w := range r.workers {
		if w.served {
			ids = append(ids, id)
		}
	}
	return ids
}

// end returns the last progress of the job. Without being sure what is cached
// it fails.
func (r *jobRun) end(sure bool) loadjob.Progress {
	p, _ := r.tracker().Finished()
	if r.before != nil {
		p = p.Credit(*r.before)
	}
	if !sure && p.State == loadjob.Succeeded {
		p.State, p.Error = loadjob.Failed, errRestarts.Error()
	}
	r.explain(&p)
	return p
}

// explain adds to the error of a job that failed for lack of space how much there was to load,
// and how much fits.
func (r *jobRun) explain(p *loadjob.Progress) {
	o := r.plan.Options
	space := r.s.Members.Capacity(o.Medium) / int64(max(o.Replicas, 1))
	if p.State != loadjob.Failed || o.Fill || !r.full.Load() && p.Bytes.Listed <= space {
		return
	}
	text := fmt.Sprintf("loaded %s of %s: the cache has space for %s",
		sizeText(p.Bytes.Loaded+p.Bytes.AlreadyCached), sizeText(p.Bytes.Listed), sizeText(space))
	if o.Replicas > 1 {
		text += fmt.Sprintf(" in %d replicas", o.Replicas)
	}
	if space >= p.Bytes.Listed {
		text += ", but not for all of this beside what other jobs load and programs read, or not on each worker for its share"
	}
	p.Error = text + "; load less at a time, give the workers larger cache directories, or ask for no more than fits, by --fill. " + p.Error
}

func sizeText(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }
