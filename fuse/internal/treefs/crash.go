package treefs

import (
	"time"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/attr"
	"millrace/internal/ledger"
)

// nodeRecord is in the ledger while the kernel has a node.
type nodeRecord struct {
	ID, Mount, Inode, Lookups uint64
	Back, Unnamed, Discarded  bool
	Name                      string
	Named                     time.Time
	Latest                    *client.Entry
	Shown                     attr.Permissions
}

// openRecord is in the ledger while a node is open.
type openRecord struct {
	Node    uint64
	Version *client.Entry
	Backing int32

	Live, HasDraft, Wrote, Unfinished, Closed, Displaces bool
}

// record follows a change of what a nodeRecord has. The node's lock is held.
func (t *table) record(n *node) {
	if n.lookups == 0 && n.id != kernel.RootID {
		t.ledger.Erase(&n.record)
		return
	}
	ledger.Put(t.ledger, &n.record, nodeRecord{n.id, n.mount, n.inode, n.lookups, n.back, n.unnamed.Load(), n.discarded.Load(), n.name, n.named, n.latest, n.shown})
}

// recordNode is table.record for a caller without the lock.
func (t *FS) recordNode(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	t.nodes.record(n)
}

// recordOpen follows an open, a commit, and a move to another version. io is held.
func (t *FS) recordOpen(n *node) {
	r := openRecord{Node: n.id, Version: n.version, Backing: n.open.backing.ID(), Live: n.live}
	d := n.open.draft
	if d != nil {
		r.HasDraft, r.Wrote, r.Unfinished, r.Closed, r.Displaces = true, d.wrote, d.unfinished, d.closed, d.displaces
	}
	if ledger.Put(t.Ledger, &n.open.record, r); d != nil && n.unsaved == nil {
		d.RecordIfClean(t.Ledger, n.id)
	}
}

func (o *openFile) Record() openfile.Place {
	if o.borrowed {
		o.fs.recordNode(o.node)
	}
	o.node.io.Lock()
	defer o.node.io.Unlock()
	o.fs.recordOpen(o.node)
	return openfile.Place{Owner: o.node.id, Path: o.path, Borrowed: o.borrowed, HoldsDraft: o.Writes}
}

// Recover returns the nodes of a process that has crashed. The kernel may have any size and any pages of them.
func Recover(from *openfile.Recovery) Saved {
	opens := make(map[uint64]*savedOpen)
	for r := range ledger.All[openRecord](from.Old) {
		opens[r.Node] = r.recover(from)
	}
	saved, current := Saved{LastID: treeBit | from.Floor}, make(map[uint64]uint64)
	for r := range ledger.All[nodeRecord](from.Old) {
		saved.Cached, current[r.Inode] = append(saved.Cached, r.ID), max(current[r.Inode], r.ID)
	}
	saved.Count, saved.Nodes = len(current), func(yield func(savedNode) bool) {
		for r := range ledger.All[nodeRecord](from.Old) {
			if !yield(r.recover(opens[r.ID], r.ID == current[r.Inode] && r.ID != kernel.RootID)) {
				return
			}
		}
	}
	return saved
}

func (r *nodeRecord) recover(open *savedOpen, current bool) savedNode {
	switch e := r.Latest; {
	case open != nil && (e == nil || e.Inode().Version < open.Version.Inode().Version):
		r.Latest = open.Version
	case open == nil && e != nil && e.Inode().Type == fileattr.TypeFile:
		r.Latest = nil
	}
	return savedNode{
		ID: r.ID, Mount: r.Mount, Inode: r.Inode, Lookups: r.Lookups, Back: r.Back, Unnamed: r.Unnamed, Discarded: r.Discarded,
		Name: r.Name, NamedFor: max(time.Until(r.Named), 0), Latest: r.Latest, Shown: r.Shown,
		Open: open, Current: current && (open == nil || open.Unsaved == nil), OldPages: true, Retold: true,
	}
}

// recover returns nil if the last descriptor was being closed.
func (r *openRecord) recover(from *openfile.Recovery) *savedOpen {
	s := &savedOpen{Version: r.Version, Live: r.Live, Passed: r.Backing != 0, Backing: r.Backing}
	d := &savedDraft{Wrote: r.Wrote, Unfinished: r.Unfinished, Closed: r.Closed, Displaces: r.Displaces, Reserves: true}
	lost := false
	if r.HasDraft {
		d.Draft, s.Version, lost = from.Draft(r.Node, r.Version)
	}
	for _, h := range from.Handles[r.Node] {
		if h.HasFile {
			h.Handle.File = from.AddEntry(s.Version)
		}
		if h.HoldsDraft {
			s.Draft, d.Holders = d, d.Holders+1
		}
		s.Handles = append(s.Handles, savedHandle{Handle: h.Handle, Path: h.Path, Borrowed: h.Borrowed, Reads: !h.HasFile && !h.HoldsDraft})
	}
	if lost && s.Draft != nil { // so reads and a rename fail too
		d.Wrote, s.Unsaved = true, &savedChanges{Size: s.Version.Size, MTime: s.Version.MTime, Lost: true}
	}
	if len(s.Handles) == 0 {
		return nil
	} else if r.Live {
		s.File = from.AddEntry(s.Version)
	}
	return s
}

func (n *node) isLost() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.unsaved != nil && n.unsaved.lost
}

// DropLivePages makes up for the invalidations that a crashed process had yet to send.
func (t *FS) DropLivePages() {
	for _, h := range t.Files.All() {
		if o, ok := h.Ops.(*openFile); ok && o.node.live && !o.node.isLost() && o.node.dropped.Load() == nil {
			t.dropPages(o.node)
		}
	}
}
