package invalidation

import (
	"context"
	"path"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/internal/wait"
)

// batchPause is the least time between two invalidations of writes, so that they cost
// Raft five entries a second however many files are written.
const batchPause = 200 * time.Millisecond

// pendingWrites gathers what was written, or found changed by listings, since the last
// invalidation. It always fits into one: when it grows beyond that, directories take the place of
// their files. What is lost with a leader is covered by edit.Editor.TakeOver of the next.
type pendingWrites struct {
	wake chan struct{}

	mu    sync.Mutex
	names map[string]bool // true for a whole tree
	bytes int
}

func newPendingWrites() *pendingWrites {
	return &pendingWrites{wake: make(chan struct{}, 1), names: make(map[string]bool)}
}

func (u *pendingWrites) add(paths, trees []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range paths {
		u.put(p, false)
	}
	for _, p := range trees {
		u.put(p, true)
	}
	for len(u.names) > fsm.MaxNoticePaths || u.bytes > fsm.MaxNoticeBytes {
		u.widen()
	}
	await.Poke(u.wake)
}

// widen replaces single paths by the trees of their directories, or trees if there are no
// such paths. The directory of another name is there for its time, and stays as it is.
// The lock is held.
func (u *pendingWrites) widen() {
	all, parents, singles := u.reset(), make(map[string]bool), false
	for p := range all {
		parents[path.Dir(p)] = true
	}
	for p, tree := range all {
		singles = singles || !tree && !parents[p]
	}
	for p, tree := range all {
		if tree && !singles || !tree && !parents[p] {
			p, tree = path.Dir(p), true
		}
		u.put(p, tree)
	}
}

// put enters one name. The lock is held.
func (u *pendingWrites) put(p string, tree bool) {
	was, known := u.names[p]
	if !known {
		u.bytes += len(p)
	}
	u.names[p] = was || tree
}

// reset returns the names and begins anew. The lock is held.
func (u *pendingWrites) reset() map[string]bool {
	all := u.names
	u.names, u.bytes = make(map[string]bool), 0
	return all
}

func (u *pendingWrites) take() (paths, trees []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for p, tree := range u.reset() {
		if tree {
			trees = append(trees, p)
		} else {
			paths = append(paths, p)
		}
	}
	return paths, trees
}

// postWrites posts what is pending until ctx ends. This master leads. It starts no loads
// that wait for changes: what a worker wrote is in its cache.
func (s *Service) postWrites(ctx context.Context) {
	for failing := false; wait.For(ctx, batchPause) == nil; {
		select {
		case <-s.pending.wake:
		case <-ctx.Done():
			return
		}
		err := s.postPending(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "the invalidation of changed files was not posted; retrying", "error", err)
		}
		failing = err != nil
	}
}

// postPending returns nil when all that was pending at the call is in the log.
func (s *Service) postPending(ctx context.Context) error {
	if err := s.posting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.posting.Release(1)
	paths, trees := s.pending.take()
	if len(paths)+len(trees) == 0 {
		return nil
	}
	post := &fsm.PostNotice{Paths: statePaths(paths), Trees: statePaths(trees), Written: true}
	result, err := s.Raft.Apply(ctx, fsm.Command{PostNotice: post})
	if err != nil {
		s.pending.add(paths, trees)
		return err
	}
	s.takeover.index.CompareAndSwap(unposted, result.Index)
	return nil
}
