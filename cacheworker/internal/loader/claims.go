package loader

import (
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/tier"
)

// claims holds, for each load job, the claim on what it has loaded or found in the cache.
// It is safe for concurrent use.
type claims struct {
	store *tier.Store
	begun time.Time // before the first claim

	mu   sync.Mutex
	jobs map[string]*jobClaim // by job ID
}

// jobClaim is the claim of one job.
type jobClaim struct {
	*tier.Claim
	index uint64 // the job was submitted by then, in the masters' log; 0: not known
}

func newClaims(store *tier.Store) *claims {
	return &claims{store: store, begun: time.Now(), jobs: map[string]*jobClaim{}}
}

// of returns the claim of a task's job, and releases those of the jobs that have ended. A task that
// names no open job gets no claim: nothing would release it.
func (l *claims) of(task *api.LoadTask) *tier.Claim {
	job, open := task.GetJobId(), task.GetOpenJobs()
	if len(open) == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end(job, open, task.GetJobsIndex())
	if l.jobs[job] == nil {
		l.jobs[job] = &jobClaim{Claim: l.store.Claim()}
	}
	l.jobs[job].index = max(l.jobs[job].index, task.GetJobsIndex())
	l.jobs[job].Within(placesOf(task.GetPlaces()))
	l.jobs[job].Expect(placesOf(task.GetExpected()))
	return l.jobs[job].Claim
}

func placesOf(in []*api.LoadPlace) (places []tier.Place) {
	for _, p := range in {
		places = append(places, tier.Place{MountID: p.GetMountId(), Path: string(p.GetPath())})
	}
	return places
}

// end releases the claims of the jobs that are not in open, a list that came with a
// request about job. The list says nothing of jobs that were submitted after it was made.
// The log index tells which those are. IDs are compared only if the master gives no index,
// since they follow the clocks of several masters. The lock is held.
func (l *claims) end(job string, open []string, index uint64) {
	if len(open) == 0 {
		return
	}
	for id, c := range l.jobs {
		if _, found := slices.BinarySearch(open, id); found || id == job {
			continue
		}
		later := c.index > index
		if c.index == 0 || index == 0 {
			later = id > open[len(open)-1]
		}
		if !later {
			c.Release()
			delete(l.jobs, id)
		}
	}
}

// Losses tells which of a job's files have left the cache since it loaded them.
func (l *Loader) Losses(in *api.LoadLossesRequest) *api.LoadLossesReply { return l.claims.losses(in) }

// Jobs returns the IDs of the jobs that have a claim.
func (l *Loader) Jobs() []string {
	l.claims.mu.Lock()
	defer l.claims.mu.Unlock()
	return slices.Collect(maps.Keys(l.claims.jobs))
}

func (l *claims) losses(in *api.LoadLossesRequest) *api.LoadLossesReply {
	l.mu.Lock()
	l.end(in.GetJobId(), in.GetOpenJobs(), in.GetJobsIndex())
	var claim *tier.Claim
	if c := l.jobs[in.GetJobId()]; c != nil {
		claim = c.Claim
	}
	l.mu.Unlock()
	lost := claim.Lost()
	out := &api.LoadLossesReply{
		AccountMs: time.Since(l.begun).Milliseconds(),
		MoreFiles: lost.MoreFiles, MoreBytes: lost.MoreBytes,
		MoreRoom: in.GetLackedRoom() && l.store.AnyUnclaimed(),
		Files:    make([]*api.LostFile, 0, len(lost.Files)),
	}
	for _, f := range lost.Files {
		out.Files = append(out.Files, &api.LostFile{
			FileId: f.ID[:], MountId: f.MountID, Path: []byte(f.Path), Length: f.Length, Bytes: f.Bytes,
		})
	}
	return out
}
