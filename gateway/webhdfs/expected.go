package webhdfs

import (
	"context"
	"slices"
	"sync"
	"time"

	"millrace/client"
	"millrace/internal/nspath"
)

const (
	// expectFor is how long after its redirect the second request of a CREATE is waited for.
	expectFor = time.Second
	// pollEvery is how often a waiter looks whether that request has gone to another gateway.
	pollEvery = 20 * time.Millisecond
	// maxExpected bounds the files that are waited for.
	maxExpected = 4096
)

// expectedFiles keeps a caller's requests in their order. Hadoop's create returns when it has sent the
// second request, without an answer. What the program does next comes on another connection, and
// would often find no file yet.
type expectedFiles struct {
	stat func(context.Context, string, client.StatOptions) (*client.Entry, error)

	mu  sync.Mutex
	all []*expectedFile
}

type expectedFile struct {
	caller, path string
	old          *client.Entry // nil if the name was free
	until        time.Time
	arrived      bool // guarded by the lock
	opened       chan struct{}
}

func (f *expectedFile) expired() bool { return !f.arrived && time.Now().After(f.until) }

// add is for the first request of a CREATE.
func (x *expectedFiles) add(c *call, old *client.Entry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.all) < maxExpected {
		x.all = append(x.all, &expectedFile{caller: c.who.share, path: c.path, old: old, until: time.Now().Add(expectFor), opened: make(chan struct{})})
	}
}

// arrived returns what a CREATE calls when it has opened its file, or has failed.
func (x *expectedFiles) arrived(c *call) (opened func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, f := range x.all {
		if c.redirected() && !f.arrived && f.caller == c.who.share && f.path == c.path {
			f.arrived = true
			return func() { x.end(f, true) }
		}
	}
	return func() {}
}

// end stops waiting for a file that was opened, or whose time is up.
func (x *expectedFiles) end(f *expectedFile, opened bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.dropIf(func(other *expectedFile) bool { return other == f && (opened || f.expired()) })
}

// dropIf needs the lock.
func (x *expectedFiles) dropIf(match func(*expectedFile) bool) {
	x.all = slices.DeleteFunc(x.all, func(f *expectedFile) bool {
		drop := match(f)
		if drop {
			close(f.opened)
		}
		return drop
	})
}

// before returns the files that the caller of c has begun to create at or below its path.
func (x *expectedFiles) before(c *call) (files []*expectedFile) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.dropIf((*expectedFile).expired)
	for _, f := range x.all {
		if f.caller == c.who.share && nspath.Within(f.path, c.path) {
			files = append(files, f)
		}
	}
	return files
}

// await returns when those files are open.
func (x *expectedFiles) await(ctx context.Context, c *call) error {
	for files := x.before(c); len(files) > 0; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-files[0].opened:
			files = files[1:]
		case <-time.After(pollEvery):
			f := files[0]
			e, err := x.stat(ctx, f.path, client.StatOptions{})
			x.end(f, err == nil && (f.old == nil || e.Tag != f.old.Tag))
		}
	}
	return nil
}
