package treefs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/client"
	"millrace/internal/changes"
	"millrace/internal/wait"
)

// The kernel caches what it is told of a tree for a moment. Who gets a lock must see what the last
// holder has done also in that moment, so a grant ends it.

// cachedAnswers are the nodes whose attributes the kernel may have cached. It is safe for concurrent use.
type cachedAnswers struct {
	mu           sync.Mutex
	newer, older []*node
	expired      time.Time // what was asked before is not to be cached
	// Those under write-back, which invalidations name by their paths.
	newerFiles, olderFiles map[string]*node
}

// validity returns for how long an answer of the leader may be used.
func (a *cachedAnswers) validity(e *client.Entry) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.validityLocked(e)
}

func (a *cachedAnswers) validityLocked(e *client.Entry) time.Duration {
	if e.Asked.Before(a.expired) {
		return 0
	}
	return max(time.Until(e.Asked.Add(cacheTimeout)), 0)
}

// give is validity for an answer about n that the kernel is to get.
func (a *cachedAnswers) give(n *node, e *client.Entry) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	valid := a.validityLocked(e)
	if valid > 0 {
		a.newer = append(a.newer, n)
	}
	if valid > 0 && n.back {
		if a.newerFiles == nil {
			a.newerFiles = make(map[string]*node)
		}
		a.newerFiles[e.Path] = n
	}
	return valid
}

// covered returns the nodes under write-back whose cached answers an invalidation covers, by their paths.
func (a *cachedAnswers) covered(notice client.Notice) map[string]*node {
	all := make(map[string]*node)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, files := range []map[string]*node{a.olderFiles, a.newerFiles} {
		paths := notice.Paths
		if len(notice.Trees) > 0 && len(files) > 0 {
			var record changes.Record
			record.Add(1, notice.Paths, notice.Trees)
			paths = slices.DeleteFunc(slices.Collect(maps.Keys(files)), func(p string) bool { return !record.At(p, 0) })
		}
		for _, p := range paths {
			if n := files[p]; n != nil {
				all[p] = n
			}
		}
	}
	return all
}

// run forgets the answers that have expired by themselves, until ctx ends.
func (a *cachedAnswers) run(ctx context.Context) {
	for wait.For(ctx, cacheTimeout) == nil {
		a.mu.Lock()
		a.newer, a.older = nil, a.newer
		a.newerFiles, a.olderFiles = nil, a.newerFiles
		a.mu.Unlock()
	}
}

// expire returns the nodes of all answers that may still be cached, and forgets them.
func (a *cachedAnswers) expire() []*node {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := slices.Concat(a.newer, a.older)
	a.newer, a.older, a.expired = nil, nil, time.Now()
	return all
}

// ExpireAnswers has the kernel ask again. GetAttr then finds the names that are outdated.
func (t *FS) ExpireAnswers() {
	t.expiring.Lock() // a grant beside this one waits until the kernel knows
	defer t.expiring.Unlock()
	for _, n := range t.answers.expire() {
		t.dropAttr(n)
	}
}
