package fuse

import (
	"context"
	"path"
	"slices"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/namecache"
	"millrace/internal/changes"
)

// Noticer is a Client that delivers invalidations. With another one, a mount learns of changes
// only when its cached answers expire.
type Noticer interface {
	// OnNotice calls f with each invalidation, one at a time, until stop has returned.
	OnNotice(f func(client.Notice)) (stop func())
}

var _ Noticer = sdk{}

// invalidator keeps the kernel's caches of names and attributes coherent with the cluster.
//
// An invalidation first outdates the name cache, and then makes the kernel ask again. An answer
// on its way to the kernel goes in the opposite order: its node or absence is entered, and then
// it is checked against the invalidations. So one of the two always finds the other.
//
// Most of an invalidated tree has not changed. The kernel loses only the attributes of its nodes,
// asks for them at the next use, and keeps the pages of unchanged files. Names are dropped
// sparingly, and never that of a directory: programs that work there would lose their path, and
// mounts below it would be detached.
type invalidator struct {
	table    *table
	entries  *namecache.Cache
	pass     *passthrough // has the connection to the kernel
	faults   *faultLog
	absences absences
}

// follow applies the invalidations of c until stop is called.
func (v *invalidator) follow(ctx context.Context, c Client) (stop func()) {
	if c, ok := c.(Noticer); ok {
		return c.OnNotice(func(n client.Notice) { v.apply(ctx, n) })
	}
	return func() {}
}

// apply returns when neither the mount nor the kernel caches what an invalidation covers.
func (v *invalidator) apply(ctx context.Context, notice client.Notice) {
	v.entries.Invalidate(notice.Paths, notice.Trees)
	for _, p := range slices.Concat(notice.Paths, notice.Trees) {
		for at := range changes.Upward(p) { // a new file may bring its directories
			if v.absences.take(at) {
				v.dropName(at)
			}
		}
	}
	for _, p := range notice.Paths {
		for _, n := range v.table.nodesAt(p) {
			v.recheck(ctx, n, true)
		}
	}
	if len(notice.Trees) == 0 {
		return
	}
	var trees changes.Record
	trees.Add(1, nil, notice.Trees)
	covered := func(p string) bool { return trees.At(p, 0) }
	for _, p := range v.absences.takeAll(covered) {
		v.dropName(p)
	}
	if root := v.table.root; covered(root.path()) {
		v.recheck(ctx, root, false)
	}
	for i := range v.table.shards {
		for _, n := range v.table.shards[i].nodes() {
			if ctx.Err() == nil && covered(n.path()) {
				v.recheck(ctx, n, false)
			}
		}
	}
}

// recheck makes the kernel ask about a node again. named says that this very path was
// invalidated, so it has probably changed.
func (v *invalidator) recheck(ctx context.Context, n *node, named bool) {
	// This fails for a node that is on its way to the kernel, for which dropName waits.
	told := v.pass.kernel.InodeNotify(n.id, -1, 0) == gofuse.OK
	switch state, idle := v.table.state(n); {
	case n.dir || state.draft != nil || n.removed.Load():
	case v.table.fixed || !told || idle && named:
		v.dropName(n.path())
	case !idle: // it stays at its version, so another one needs another node
		e, _, err := v.entries.Resolve(ctx, n.path())
		if v.faults.status("open", n.path(), err) != gofuse.OK || e == nil || !v.table.stillIs(n, e) {
			v.dropName(n.path())
		}
	}
}

// dropName has the kernel forget a name, and with it the pages of a file that nobody holds.
func (v *invalidator) dropName(p string) {
	for _, parent := range v.table.nodesAt(path.Dir(p)) {
		_ = v.pass.kernel.EntryNotify(parent.id, path.Base(p)) // fails if it has forgotten it already
	}
}

// validFor returns how long the kernel may cache the name of a node that it is being given:
// valid, unless an invalidation has overtaken the answer.
func (v *invalidator) validFor(n *node, asked time.Time, valid time.Duration) time.Duration {
	if n.dir {
		v.absences.take(n.path()) // or an invalidation would drop its name
	}
	if v.entries.Outdated(n.path(), n.dir, asked) {
		return 0
	}
	return valid
}
