package pathfs

import (
	"cmp"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/ledger"
)

// openingRecord is in the ledger while an opening has descriptors.
type openingRecord struct {
	ID, Node, Inode, Mirror uint64
	Entry                   *client.Entry
	Backing                 int32
	DraftIno                uint64               // 0 without a draft
	Preserved               *client.WriterRecord // see Through.preserve

	Gone, Direct, Apart, ReadsWriter bool
}

// record follows a change of a node that the kernel relies on. The shard's lock is held.
func (t *table) record(n *node) {
	if n.lookups == 0 && n.id != kernel.RootID {
		t.ledger.Erase(&n.record)
	} else {
		ledger.Put(t.ledger, &n.record, n.save())
	}
}

// recordNode is record for a caller without the lock.
func (t *table) recordNode(n *node) {
	defer t.lock(n).mu.Unlock()
	t.record(n)
}

// recordOpening follows a change of o, and returns its ID. The caller counts as an open.
func (t *table) recordOpening(n *node, o *opening) uint64 {
	defer t.lock(n).mu.Unlock()
	t.recordOpeningLocked(n, o)
	return o.id
}

func (t *table) recordOpeningLocked(n *node, o *opening) {
	if o.count == 0 { // a rename may come by a draft that has just ended
		return
	} else if o.id == 0 {
		o.id = t.lastOpening.Add(1)
	}
	r := openingRecord{ID: o.id, Node: n.id, Inode: o.inode.Load(), Mirror: o.mirror.Load(), Entry: o.entry, Backing: o.backing.ID(), Gone: o.gone.Load(), Direct: o.direct}
	if d := o.draft; d != nil {
		r.DraftIno, r.Apart, r.Entry = d.ino, d.apart, cmp.Or(d.writer.Entry(), o.entry)
	} else if s := o.source.Load(); s != nil {
		r.ReadsWriter, r.Preserved = s.writer != nil && n.removed.Load(), s.record
	}
	ledger.Put(t.ledger, &o.record, r)
}

func (o *openFile) Record() openfile.Place {
	if o.DropPages { // it may be unsettled
		o.fs.table.recordNode(o.node)
	}
	if o.draft != nil {
		o.fs.recordDraft(o.draft)
	}
	return openfile.Place{Owner: o.fs.table.recordOpening(o.node, o.opening), HoldsDraft: o.draft != nil}
}

// recordDraft leaves out one without a name, whose bytes no under-store has.
func (f *FS) recordDraft(d *draft) {
	if _, dirty := d.writer.Progress(); !dirty && !d.node.removed.Load() {
		f.table.recordOpening(d.node, d.opening)
		d.writer.RecordIfClean(f.Ledger, d.node.id)
	}
}

// Recover returns the nodes of a process that has crashed.
func Recover(from *openfile.Recovery) Saved {
	s := Saved{LastID: from.Floor, Absences: recoverAbsences(from.Old)}
	unnamed, ousted, current := make(map[uint64]bool), make(map[uint64]int), make(map[uint64]int)
	for r := range ledger.All[openingRecord](from.Old) {
		o := r.recover(from)
		if len(o.Handles) == 0 {
			continue
		}
		if o.Gone {
			ousted[o.Node] += o.Count
		} else {
			current[o.Node], unnamed[o.Node] = len(s.Openings), o.Writer != 0 && (o.Draft == nil || o.Draft.Failed)
		}
		s.Openings = append(s.Openings, o)
	}
	for id, count := range ousted {
		if i, ok := current[id]; ok {
			s.Openings[i].Lost = count
		} else {
			s.Openings = append(s.Openings, savedOpening{Node: id, Lost: count, Direct: true})
		}
	}
	s.Nodes = func(yield func(savedNode) bool) {
		for n := range ledger.All[savedNode](from.Old) {
			n.Removed, n.Retired, n.Superseded = n.Removed || unnamed[n.ID], false, false
			if n.Newest = !n.Removed; !yield(n) {
				return
			}
		}
	}
	return s
}

func (r *openingRecord) recover(from *openfile.Recovery) savedOpening {
	s := savedOpening{Node: r.Node, Inode: r.Inode, Mirror: r.Mirror, Entry: r.Entry, Backing: r.Backing, Gone: r.Gone, Direct: r.Direct, Lasting: true}
	d := &savedDraft{Ino: r.DraftIno, Apart: r.Apart}
	switch {
	case r.DraftIno != 0:
		d.Draft, s.Entry, d.Lost = from.Draft(r.Node, r.Entry)
		d.Failed, d.Superseded = d.Lost, d.Lost
		s.Writer, d.Base = d.Draft.Writer, saveVersion(new(versionOf(s.Entry)))
	case r.Preserved != nil:
		s.Writer = from.AddRecord(r.Preserved)
	case r.ReadsWriter:
		s.Writer = from.AddLostWriter(r.Entry)
	}
	for _, h := range from.Handles[r.ID] {
		if s.Writer == 0 {
			h.Handle.File, h.Handle.Size = from.AddEntry(r.Entry), r.Entry.Size
		}
		if h.HoldsDraft {
			s.Draft, d.Holds = d, d.Holds+1
		}
		s.Handles = append(s.Handles, savedHandle{h.Handle, h.HoldsDraft, true})
	}
	s.Count = len(s.Handles) + int(min(d.Holds, 1))
	return s
}
