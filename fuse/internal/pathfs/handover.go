package pathfs

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/packtime"
)

// Saved is the path nodes in a handover.
type Saved struct {
	LastID   uint64
	Nodes    iter.Seq[savedNode]
	Openings []savedOpening
	Absences map[string]time.Time
	Touched  []savedTime
	Locked   []string
	Removals uint32
}

type savedNode struct {
	ID, Lookups uint64
	Path        string
	Version     savedVersion
	Newest      bool   // of its path
	Older       uint64 // the next one of that
	Removal     uint32

	Dir, Link, Retired, Held, Removed, Superseded, Unsettled, Tried, Untold, Resizing bool
}

type savedVersion struct {
	FileID []byte
	Size   int64
	MTime  packtime.Stamp
	Ino    uint64
	Traits fileattr.Traits
}

func saveVersion(v *version) savedVersion {
	return savedVersion{v.fileID[:], v.size, v.mtime, v.ino, v.Traits}
}

func (s savedVersion) restore() version {
	return version{block.FileID(s.FileID), s.Size, s.MTime, s.Ino, s.Traits}
}

type savedTime struct {
	Path                 string
	Made, Shown, Masters packtime.Stamp
	Arrived              bool
}

// Save returns all nodes and their open files. The gate is shut, so no lock is needed.
func (f *FS) Save(c openfile.Carrier) Saved {
	t := f.table
	openings, forgotten := f.saveOpenings(c)
	s := Saved{Absences: f.dentries.absences.save(), Openings: openings}
	nodes := append(slices.Collect(maps.Keys(forgotten)), t.root)
	for i := range t.shards {
		s.LastID, nodes = max(s.LastID, t.shards[i].last<<tableShardBits), slices.AppendSeq(nodes, maps.Values(t.shards[i].byID))
	}
	s.Nodes = func(yield func(savedNode) bool) {
		for _, n := range nodes {
			if !yield(t.save(n)) {
				return
			}
		}
	}
	for _, p := range f.touched.Keys() {
		o, _ := f.touched.Peek(p)
		s.Touched = append(s.Touched, savedTime{p, o.made, o.shown, o.masters, o.arrived})
	}
	if w := f.Through; w != nil {
		s.Locked, s.Removals = w.locked.Keys(), w.removals.Load()
	}
	return s
}

func (t *table) save(n *node) savedNode {
	_, shard := t.shard(n.path())
	s := n.save()
	if s.Newest = shard.byPath[n.path()] == n; n.older != nil {
		s.Older = n.older.id
	}
	return s
}

func (n *node) save() savedNode {
	return savedNode{
		ID: n.id, Dir: n.dir, Link: n.link, Retired: n.retired, Held: n.held, Lookups: n.lookups,
		Path: n.path(), Version: saveVersion(&n.version), Removal: n.removal.Load(),
		Removed: n.removed.Load(), Superseded: n.superseded.Load(), Unsettled: n.unsettled.Load(), Tried: n.tried.Load(),
		Untold: n.told.Load() != n.moves.Load(), Resizing: n.resizing.Load() != notResizing,
	}
}

// Restore is the reverse of Save, before the first request. Revalidate must follow.
func (f *FS) Restore(s Saved, c openfile.Carrier) {
	t, forgotten := f.table, make(map[uint64]*node)
	for i := range t.shards {
		t.shards[i].last = s.LastID >> tableShardBits
	}
	older := make(map[*node]uint64)
	for saved := range s.Nodes {
		n := t.restore(&saved)
		t.record(n)
		if s.Removals = max(s.Removals, saved.Removal); saved.Older != 0 {
			older[n] = saved.Older
		}
		if n.lookups == 0 {
			forgotten[n.id] = n
		}
		if f.unopened != nil && n.unsettled.Load() {
			f.unopened.stale.add(n.id)
		}
	}
	for n, id := range older {
		n.older = t.get(id)
	}
	for _, o := range s.Openings {
		if n := cmp.Or(t.get(o.Node), forgotten[o.Node]); n != nil { // a ledger has no forgotten ones
			f.restoreOpening(n, o, c)
		}
	}
	for _, o := range s.Touched {
		f.touched.Add(o.Path, &ownTime{made: o.Made, shown: o.Shown, masters: o.Masters, arrived: o.Arrived})
	}
	if w := f.Through; w != nil {
		w.removals.Store(s.Removals)
		for _, p := range s.Locked {
			w.locked.Add(p, struct{}{})
		}
	}
	for p, until := range s.Absences {
		f.dentries.absences.put(p, until)
	}
	f.Entries.Invalidate(nil, []string{"/"})
}

func (t *table) restore(s *savedNode) *node {
	if s.ID == kernel.RootID {
		t.root.version = s.Version.restore()
		return t.root
	}
	n := &node{
		id: s.ID, dir: s.Dir, link: s.Link, retired: s.Retired, held: s.Held, lookups: s.Lookups, firstPath: s.Path, version: s.Version.restore(),
	}
	n.removal.Store(s.Removal)
	n.removed.Store(s.Removed)
	n.superseded.Store(s.Superseded)
	n.unsettled.Store(s.Unsettled)
	n.tried.Store(s.Tried)
	if s.Untold {
		n.moves.Store(1)
	}
	if s.Resizing {
		n.resizing.Store(resizeUnsent)
	}
	home := t.shardOf(n)
	_, shard := t.shard(s.Path)
	if shard != home {
		n.renamed.Store(&location{s.Path, shard})
	}
	if s.Newest {
		shard.link(n) // after a crash all say so, and their order is lost
	}
	if s.Lookups > 0 {
		home.byID[n.id] = n
		t.count.Add(1)
	}
	return n
}

// Revalidate makes up for the invalidations that no process has received. Unchanged files keep their pages,
// except in no-open mode.
func (f *FS) Revalidate() {
	if f.trees != nil {
		f.Req.FollowUp(f.trees.ExpireAnswers)
	}
	f.Req.FollowUp(func() { f.dentries.apply(f.Req.Life, client.Notice{Trees: []string{"/"}}) })
}

// Dir returns the directory of a node; nil if there is none.
func (f *FS) Dir(id uint64) opendir.Dir {
	if n := f.table.get(id); n != nil {
		return openDir{f, n}
	}
	return nil
}
