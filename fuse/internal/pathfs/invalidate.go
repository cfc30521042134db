package pathfs

import (
	"context"
	"path"
	"slices"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/fuse/internal/shared"
	"millrace/fuse/internal/treefs"
	"millrace/internal/changes"
)

// invalidator keeps the kernel's caches of names and attributes coherent with the cluster.
//
// An invalidation first outdates the name cache, and then makes the kernel ask again. An answer
// on its way to the kernel goes in the opposite order: its node or absence is entered, and then
// it is checked against the invalidations. So one of the two always finds the other.
//
// Most of an invalidated tree has not changed. The kernel loses only the attributes of its nodes,
// asks for them at the next use, and keeps the pages of unchanged files. Names are dropped
// sparingly, and that of a directory only when a native under-store is bound over it: programs that
// work there lose their path, and mounts below it are detached.
//
// To drop a name the kernel needs the lock of its directory. A change by this mount may hold that
// lock while it waits for another mount, whose own change waits for this one. So during a change,
// invalidations are confirmed before their names are dropped. An open does not depend on that: the
// kernel caches no missing names where the mount writes, and an OPEN checks its name again.
type invalidator struct {
	*shared.State
	table    *table
	trees    *treefs.FS // may be nil
	absences absences
	// changing is pathlock.Table.Changing; nil in a read-only mount.
	changing func() <-chan struct{}
	dropping errgroup.Group
}

// maxDropping bounds the invalidations whose names are being dropped.
const maxDropping = 256

// suspect is a node whose name the kernel may have to drop.
type suspect struct {
	node   *node
	open   bool // it stays at its version, and keeps its name if that is the current one
	inTree bool // then node has only a path
}

// FollowInvalidations applies those that subscribe delivers, until stop is called.
func (f *FS) FollowInvalidations(subscribe func(func(client.Notice)) (stop func())) (stop func()) {
	v := f.dentries
	v.dropping.SetLimit(maxDropping)
	unsubscribe := subscribe(func(n client.Notice) { f.Req.Gate.Do(func() { v.apply(f.Req.Life, n) }) })
	return func() {
		unsubscribe()
		_ = v.dropping.Wait() // none fails
	}
}

// apply returns when neither the mount nor the kernel caches what an invalidation covers, except
// for names while the mount changes something.
func (v *invalidator) apply(ctx context.Context, notice client.Notice) {
	v.Entries.Invalidate(notice.Paths, notice.Trees)
	var suspects []suspect
	if v.trees != nil {
		for _, p := range v.trees.RecheckFiles(notice) {
			suspects = append(suspects, suspect{node: &node{firstPath: p}, inTree: true})
		}
	}
	for _, p := range notice.Paths {
		for _, n := range v.table.nodesAt(p) {
			suspects = v.recheck(suspects, n, true)
		}
	}
	for _, p := range slices.Concat(notice.Paths, notice.Trees) {
		for at := range changes.Upward(p) { // a new file may bring its directories
			if v.absences.take(at) {
				v.dropName(at)
			}
		}
	}
	if len(notice.Trees) > 0 {
		suspects = v.recheckTrees(ctx, suspects, notice.Trees)
	}
	if notice.Rebound && v.trees != nil {
		suspects = append(suspects, v.covered(ctx, notice.Trees)...)
	}
	if len(suspects) == 0 {
		return
	}
	dropped := make(chan struct{})
	v.Req.Gate.Extend()
	v.dropping.Go(func() error {
		defer v.Req.Gate.Leave()
		defer close(dropped)
		v.dropSuspects(ctx, suspects)
		return nil
	})
	var changing <-chan struct{}
	if v.changing != nil {
		changing = v.changing()
	}
	select {
	case <-dropped:
	case <-changing:
	}
}

// covered returns the path nodes of the directories that are native now, and so need tree nodes.
func (v *invalidator) covered(ctx context.Context, roots []string) (suspects []suspect) {
	for _, p := range roots {
		if !v.table.hasDir(p) {
			continue
		}
		// After a failure it is served by path until its name expires.
		if e, _, _ := v.Entries.Resolve(ctx, p); e != nil && e.Inode() != nil && !e.WriteBack {
			suspects = append(suspects, suspect{node: &node{firstPath: p}})
		}
	}
	return suspects
}

// recheckTrees is recheck for all nodes at or below the roots. It drops the missing names there.
func (v *invalidator) recheckTrees(ctx context.Context, suspects []suspect, roots []string) []suspect {
	var trees changes.Record
	trees.Add(1, nil, roots)
	covered := func(p string) bool { return trees.At(p, 0) }
	for _, p := range v.absences.takeAll(covered) {
		v.dropName(p)
	}
	if root := v.table.root; covered(root.path()) {
		suspects = v.recheck(suspects, root, false)
	}
	for i := range v.table.shards {
		for _, n := range v.table.shards[i].nodes() {
			if ctx.Err() == nil && covered(n.path()) {
				suspects = v.recheck(suspects, n, false)
			}
		}
	}
	return suspects
}

// recheck makes the kernel ask about a node again, and appends it to suspects if that may not be
// enough. named says that this very path was invalidated, so it has probably changed.
func (v *invalidator) recheck(suspects []suspect, n *node, named bool) []suspect {
	if state, _ := v.table.state(n); state.draft != nil { // the kernel caches nothing, and would drop an answer in flight
		state.draft.invalidations.Add(1)
		return suspects
	}
	// This fails for a node that is on its way to the kernel, for which dropName waits.
	told := v.Kernel.InodeNotify(n.id, -1, 0) == gofuse.OK
	switch state, idle := v.table.state(n); {
	case n.dir || state.draft != nil || n.removed.Load():
	case v.table.fixed || !told || idle && named:
		return append(suspects, suspect{node: n})
	case !idle:
		return append(suspects, suspect{node: n, open: true})
	}
	return suspects
}

// dropSuspects drops their names, but not that of an open file which is still current.
func (v *invalidator) dropSuspects(ctx context.Context, suspects []suspect) {
	for _, s := range suspects {
		p := s.node.path()
		if s.open {
			e, _, err := v.Entries.Resolve(ctx, p)
			if v.Faults.Status("open", p, err) == gofuse.OK && e != nil && v.table.stillIs(s.node, e) {
				continue
			}
		}
		if ctx.Err() == nil && !s.node.removed.Load() && (!s.inTree || !v.table.hasDir(p)) { // else the name may be a directory's by now
			v.dropName(p)
		}
	}
}

// dropName has the kernel forget a name, and with it the pages of a file that nobody holds.
func (v *invalidator) dropName(p string) {
	for _, parent := range v.table.nodesAt(path.Dir(p)) {
		_ = v.Kernel.EntryNotify(parent.id, path.Base(p)) // fails if it has forgotten it already
	}
}

// dropFileName is dropName unless p is a directory by now, whose names are never dropped.
func (v *invalidator) dropFileName(p string) {
	if !v.table.hasDir(p) {
		v.dropName(p)
	}
}

// validFor returns how long the kernel may cache the name of a node that it is being given:
// valid, unless an invalidation has overtaken the answer.
func (v *invalidator) validFor(n *node, asked time.Time, valid time.Duration) time.Duration {
	if n.dir {
		v.absences.take(n.path()) // or an invalidation would drop its name
	}
	if v.Entries.Outdated(n.path(), n.dir, asked) {
		return 0
	}
	return valid
}
