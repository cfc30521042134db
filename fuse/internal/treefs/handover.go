package treefs

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// Saved is the tree nodes in a handover.
type Saved struct {
	LastID uint64
	Nodes  iter.Seq[savedNode]
	Cached []uint64 // those of cachedAnswers
	Count  int
}

type savedNode struct {
	ID, Mount, Inode, Lookups, Paged                      uint64
	Back, Current, Misnamed, OldPages, Unnamed, Discarded bool
	Name                                                  string
	NamedFor                                              time.Duration
	Latest                                                *client.Entry
	Shown                                                 attr.Permissions
	ToldSize                                              int64
	ToldVersion                                           uint64
	Retold, Crossed                                       bool
	Open                                                  *savedOpen
}

type savedOpen struct {
	Version                *client.Entry // nil if it is the writer's
	Live, Passed, Reported bool
	Backing                int32
	File                   int
	Handles                []savedHandle
	Draft                  *savedDraft
	Unsaved                *savedChanges
}

type savedHandle struct {
	Handle          openfile.SavedHandle
	Path            string
	Borrowed, Reads bool
	OpenFor         time.Duration // of a reader
}

type savedDraft struct {
	Draft                                                                     openfile.SavedDraft
	Holders                                                                   int
	Wrote, Unfinished, Closed, Displaces, TimedOut, LateCut, Reserves, Shares bool
	Incomplete                                                                errs.Flat
	Refused                                                                   time.Time
	LogSeconds                                                                int
}

type savedChanges struct {
	Size, Written            int64
	ATime, MTime, CTime, Due time.Time
	Lost                     bool
}

// Save returns all nodes and their open files. The gate is shut, and was held from that time on, so no lock is needed.
func (t *FS) Save(c openfile.Carrier, held time.Time) Saved {
	handles := make(map[*node][]savedHandle)
	for id, h := range t.Files.ByID() {
		if o, ok := h.Ops.(*openFile); ok {
			opened, reads := o.node.open.readers[o]
			handles[o.node] = append(handles[o.node], savedHandle{h.Save(id, c), o.path, o.borrowed, reads, held.Sub(opened)})
		}
	}
	nodes := slices.Collect(maps.Values(t.nodes.byID))
	if t.nodes.root != nil {
		nodes = append(nodes, t.nodes.root)
	}
	for n := range handles {
		if n.lookups == 0 { // its FORGET has overtaken its RELEASE
			nodes = append(nodes, n)
		}
	}
	var cached []uint64
	for _, n := range t.answers.expire() {
		cached = append(cached, n.id)
	}
	return Saved{LastID: t.nodes.last, Cached: cached, Count: len(nodes), Nodes: func(yield func(savedNode) bool) {
		for _, n := range nodes {
			if !yield(t.saveNode(n, n.saveOpen(c, handles[n]), held)) {
				return
			}
		}
	}}
}

func (t *FS) saveNode(n *node, open *savedOpen, held time.Time) savedNode {
	return savedNode{
		ID: n.id, Mount: n.mount, Inode: n.inode, Back: n.back, Lookups: n.lookups, Misnamed: n.misnamed, Latest: n.latest,
		Paged: n.paged, Shown: n.shown,
		Name: t.moves.follow(n.name, n.nameSince), NamedFor: max(n.named.Sub(held), 0),
		OldPages: n.oldPages.Load(), Unnamed: n.unnamed.Load(), Discarded: n.discarded.Load(),
		ToldSize: n.size.bytes, ToldVersion: n.size.version, Retold: n.size.retold, Crossed: n.size.mayBeBelow(0),
		Current: t.nodes.current[n.inode] == n, Open: open,
	}
}

func (n *node) saveOpen(c openfile.Carrier, handles []savedHandle) *savedOpen {
	if n.open == nil {
		return nil
	}
	s := &savedOpen{
		Version: n.version, Live: n.live, Passed: n.passed, Reported: n.reported,
		Backing: n.open.backing.ID(), File: c.AddFile(n.open.file), Handles: handles,
	}
	if u := n.unsaved; u != nil {
		s.Unsaved = &savedChanges{u.size, u.written, u.atime, u.mtime, u.ctime, u.due, u.lost}
	}
	if d := n.open.draft; d != nil {
		s.Draft = &savedDraft{
			Draft: d.SaveState(c), Incomplete: errs.Flatten(d.incomplete), LogSeconds: d.pace.seconds,
			Holders: d.holders, Wrote: d.wrote, Unfinished: d.unfinished, Closed: d.closed, Displaces: d.displaces, TimedOut: d.timedOut,
			Refused: d.refused, LateCut: d.lateCut, Reserves: d.reserves, Shares: d.shares,
		}
		if d.Entry() == n.version {
			s.Version = nil
		}
	}
	return s
}

// Restore is the reverse of Save, before the first request.
func (t *FS) Restore(saved Saved, c openfile.Carrier) {
	now := time.Now()
	t.nodes.last, t.nodes.byID, t.nodes.current = saved.LastID, make(map[uint64]*node, saved.Count), make(map[uint64]*node, saved.Count)
	t.answers.expire()
	for s := range saved.Nodes {
		n := &node{
			id: s.ID, mount: s.Mount, inode: s.Inode, back: s.Back, lookups: s.Lookups, misnamed: s.Misnamed, latest: s.Latest,
			paged: s.Paged, shown: s.Shown,
			name: s.Name, nameSince: now, named: now.Add(s.NamedFor), size: kernelSize{bytes: s.ToldSize, version: s.ToldVersion, retold: s.Retold},
		}
		n.oldPages.Store(s.OldPages)
		n.unnamed.Store(s.Unnamed)
		n.discarded.Store(s.Discarded)
		if s.Crossed {
			n.size.grown, n.size.invalidated = now, now
		}
		if n.id == kernel.RootID {
			n.record, t.nodes.root = t.nodes.root.record, n
		} else if n.lookups > 0 {
			t.nodes.byID[n.id] = n
		}
		if s.Current {
			t.nodes.current[n.inode] = n
		}
		if s.NamedFor > 0 && s.Latest != nil && s.Latest.Dir {
			t.foundDirs.Add(n.name, n)
		}
		if t.nodes.record(n); s.Open != nil {
			t.restoreOpen(n, s.Open, c)
		}
	}
	for _, id := range saved.Cached {
		if n := t.nodes.get(id); n != nil {
			t.answers.newer = append(t.answers.newer, n)
		}
	}
}

func (t *FS) restoreOpen(n *node, s *savedOpen, c openfile.Carrier) {
	n.version, n.live, n.passed, n.reported = s.Version, s.Live, s.Passed, s.Reported
	n.open = &openInode{count: len(s.Handles), readers: map[*openFile]time.Time{}, backing: openfile.InheritedBacking(s.Backing), file: c.File(s.File)}
	if u := s.Unsaved; u != nil {
		n.unsaved = &unsaved{size: u.Size, written: u.Written, atime: u.ATime, mtime: u.MTime, ctime: u.CTime, due: u.Due, lost: u.Lost}
	}
	if d := s.Draft; d != nil {
		n.open.draft = &draft{
			Draft: d.Draft.Restore(t.writing, c, func() { t.saveNow(n) }), incomplete: d.Incomplete.Err(), pace: pace{seconds: d.LogSeconds},
			holders: d.Holders, wrote: d.Wrote, unfinished: d.Unfinished, closed: d.Closed, displaces: d.Displaces, timedOut: d.TimedOut,
			refused: d.Refused, lateCut: d.LateCut, reserves: d.Reserves, shares: d.Shares,
		}
		n.version = cmp.Or(s.Version, n.open.draft.Entry())
		t.nodes.setWriting(n, true)
	}
	for _, h := range s.Handles {
		o := &openFile{fs: t, node: n, path: h.Path, backing: n.open.backing, borrowed: h.Borrowed}
		o.Ops = o
		t.Files.Restore(&o.Handle, h.Handle, c)
		if h.Reads {
			n.open.readers[o] = time.Now().Add(-h.OpenFor)
		}
		if h.Borrowed {
			t.borrowed.Add(1)
		}
	}
}

// Dir returns the directory of a node that it Has.
func (t *FS) Dir(id uint64) opendir.Dir { return openDir{t, t.nodes.get(id)} }

// Leave is End for a mount that was handed over.
func (t *FS) Leave() { t.stopWriting() }
