package edit

import (
	"context"
	"slices"
	"sync"

	"millrace/internal/nspath"
)

// locks orders changes whose paths overlap. The zero value is ready.
type locks struct {
	mu     sync.Mutex
	claims []*claim // held or waited for, one for each call under way
}

type claim struct {
	paths []string
	trees bool // it covers what is below the paths, too
	ended chan struct{}
}

// covers reports whether c includes a path of other.
func (c *claim) covers(other *claim) bool {
	for _, own := range c.paths {
		for _, p := range other.paths {
			if p == own || c.trees && nspath.Within(p, own) {
				return true
			}
		}
	}
	return false
}

// lock waits for all earlier claims that overlap. unlock may be called more than once.
func (l *locks) lock(ctx context.Context, trees bool, paths ...string) (unlock func(), err error) {
	c := &claim{paths: paths, trees: trees, ended: make(chan struct{})}
	var earlier []*claim
	l.mu.Lock()
	for _, other := range l.claims {
		if c.covers(other) || other.covers(c) {
			earlier = append(earlier, other)
		}
	}
	l.claims = append(l.claims, c)
	l.mu.Unlock()
	unlock = sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.claims = slices.DeleteFunc(l.claims, func(other *claim) bool { return other == c })
		close(c.ended)
	})
	for _, other := range earlier {
		select {
		case <-other.ended:
		case <-ctx.Done():
			unlock()
			return nil, ctx.Err()
		}
	}
	return unlock, nil
}
