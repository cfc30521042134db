package fuse

import (
	"context"
	"path"
	"slices"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/changes"
)

// A notice outdates answers in the entry cache, and then has the kernel ask again. An
// answer on its way to the kernel goes in the opposite order: its node or absence is
// entered, and then it is held against the notices. So one of the two finds the other.
//
// Most of a tree is as it was. The kernel loses only the attributes of its nodes, asks
// for them at the next use, and keeps the pages of what has not changed. A name is taken
// from it sparingly, and never that of a directory: programs that work there would lose
// their path, and what is mounted below would be detached.

// Noticer is a Client that tells of changes. With another one, a mount learns of them
// when its answers end.
type Noticer interface {
	// OnNotice calls f with each notice, one at a time, until stop has returned.
	OnNotice(f func(client.Notice)) (stop func())
}

var _ Noticer = sdk{}

// followNotices has the mount hear notices until stop.
func (f *fsys) followNotices(ctx context.Context) (stop func()) {
	if c, ok := f.client.(Noticer); ok {
		return c.OnNotice(func(n client.Notice) { f.hear(ctx, n) })
	}
	return func() {}
}

// hear returns when neither the mount nor the kernel believes what a notice covers.
func (f *fsys) hear(ctx context.Context, notice client.Notice) {
	f.entries.Invalidate(notice.Paths, notice.Trees)
	for _, p := range slices.Concat(notice.Paths, notice.Trees) {
		for at := range changes.Upward(p) { // a new file may bring its directories
			if f.absences.take(at) {
				f.dropName(at)
			}
		}
	}
	for _, p := range notice.Paths {
		for _, n := range f.table.nodesAt(p) {
			f.doubt(ctx, n, true)
		}
	}
	if len(notice.Trees) == 0 {
		return
	}
	var trees changes.Record
	trees.Add(1, nil, notice.Trees)
	covered := func(p string) bool { return trees.At(p, 0) }
	for _, p := range f.absences.takeAll(covered) {
		f.dropName(p)
	}
	if root := f.table.root; covered(root.path()) {
		f.doubt(ctx, root, false)
	}
	for i := range f.table.shards {
		for _, n := range f.table.shards[i].nodes() {
			if ctx.Err() == nil && covered(n.path()) {
				f.doubt(ctx, n, false)
			}
		}
	}
}

// doubt has the kernel ask about a node again. named says that the notice was about
// this very path, which is then likely to have changed.
func (f *fsys) doubt(ctx context.Context, n *node, named bool) {
	// This fails for a node that is on its way to the kernel, for which dropName waits.
	told := f.pass.kernel.InodeNotify(n.id, -1, 0) == gofuse.OK
	switch v, idle := f.table.state(n); {
	case n.dir || v.draft != nil || n.removed.Load():
	case f.table.fixed || !told || idle && named:
		f.dropName(n.path())
	case !idle: // it stays at its version, so another one needs another node
		if e, _, _ := f.present(ctx, n.path()); e == nil || !f.table.stillIs(n, e) {
			f.dropName(n.path())
		}
	}
}

// dropName has the kernel forget a name, and with it the pages of a file that nobody holds.
func (f *fsys) dropName(p string) {
	for _, parent := range f.table.nodesAt(path.Dir(p)) {
		_ = f.pass.kernel.EntryNotify(parent.id, path.Base(p)) // fails if it has forgotten it already
	}
}

// believed returns for how long the kernel may keep the name of a node that has been
// referred to: valid, unless a notice has overtaken the answer.
func (f *fsys) believed(n *node, asked time.Time, valid time.Duration) time.Duration {
	if n.dir {
		f.absences.take(n.path()) // or a notice would drop its name
	}
	if f.entries.Outdated(n.path(), n.dir, asked) {
		return 0
	}
	return valid
}

// checkDir says whether a directory is still there, as far as the mount has heard. After a
// notice it has the node show the masters' time. valid is for attributes that are constant.
func (f *fsys) checkDir(cancel <-chan struct{}, pid uint32, n *node) (valid time.Duration, status gofuse.Status) {
	if !f.entries.Outdated(n.path(), true, f.table.checkedAt(n)) {
		if a, known := f.entries.Get(n.path()); known && a.Entry == nil && n.id != rootID && !f.entries.Overtaken(n.path(), &a) {
			return 0, gofuse.ENOENT
		}
		return dirTimeout, gofuse.OK
	}
	ctx := f.req.context(cancel, pid)
	defer ctx.end()
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK:
		return outageTimeout, gofuse.OK // what is cached below it stays within reach
	case n.id == rootID && (e == nil || !e.Dir): // the mount outlives what its root was
		return dirTimeout, gofuse.OK
	case e == nil:
		return 0, gofuse.ENOENT
	case !e.Dir:
		return 0, again
	}
	f.table.turn(n, e, asked)
	if f.entries.Outdated(n.path(), true, asked) {
		return outageTimeout, gofuse.OK
	}
	return dirTimeout, gofuse.OK
}

// checkedAt returns when the answer was asked for by which the kernel last got a node.
func (t *table) checkedAt(n *node) time.Time {
	s := t.lock(n)
	defer s.mu.Unlock()
	return t.epoch.Time(n.checked)
}

// nodesAt returns the nodes that the kernel has of a path.
func (t *table) nodesAt(p string) (all []*node) {
	_, s := t.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := s.byPath[p]; n != nil; n = n.older {
		all = append(all, n)
	}
	return all
}

// nodes returns those of the shard.
func (s *tableShard) nodes() []*node {
	s.idMu.Lock()
	defer s.idMu.Unlock()
	all := make([]*node, 0, len(s.byID))
	for _, n := range s.byID {
		all = append(all, n)
	}
	return all
}
