package pathfs

import (
	"time"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/attr"
)

// savedOpening is an opening in a handover, with its descriptors.
type savedOpening struct {
	Node, Inode, Mirror   uint64
	Entry                 *client.Entry
	Count, Lost           int
	Backing               int32
	Lasting, Gone, Direct bool
	File, Writer          int // of its source
	Draft                 *savedDraft
	Handles               []savedHandle
}

type savedHandle struct {
	Handle              openfile.SavedHandle
	HoldsDraft, HasRead bool
}

type savedDraft struct {
	Draft                                                openfile.SavedDraft
	Ino                                                  uint64
	Holds                                                int32
	EmptiedBy                                            uint32
	Apart, Failed, Incomplete, Superseded, Closing, Lost bool
	Base                                                 savedVersion
	Pending                                              attr.FlatChange
	Changed                                              time.Time
}

// saveOpenings also returns their nodes whose FORGET has overtaken a RELEASE.
func (f *FS) saveOpenings(c openfile.Carrier) (all []savedOpening, forgotten map[*node]bool) {
	nodes, handles := make(map[*opening]*node), make(map[*opening][]savedHandle)
	for id, h := range f.Files.ByID() {
		if o, ok := h.Ops.(*openFile); ok {
			nodes[o.opening], nodes[o.node.opening] = o.node, o.node
			handles[o.opening] = append(handles[o.opening], savedHandle{h.Save(id, c), o.draft != nil, o.hasRead.Load()})
		}
	}
	forgotten = make(map[*node]bool)
	for o, n := range nodes {
		s := savedOpening{
			Node: n.id, Inode: o.inode.Load(), Mirror: o.mirror.Load(), Backing: o.backing.ID(), Gone: o.gone.Load(), Handles: handles[o],
			Entry: o.entry, Count: o.count, Lost: o.lost, Lasting: o.lasting, Direct: o.direct,
		}
		if from := o.source.Load(); from != nil {
			s.File, s.Writer = c.AddFile(from.file), c.AddWriter(from.writer)
		}
		if d := o.draft; d != nil {
			s.Draft = &savedDraft{
				Draft: d.writer.SaveState(c), Ino: d.ino, Holds: d.holds.Load(), EmptiedBy: d.emptiedBy, Apart: d.apart,
				Failed: d.failed.Load(), Incomplete: d.incomplete.Load(), Superseded: d.superseded.Load(), Closing: d.closing.Load(),
				Base: saveVersion(&d.base), Pending: attr.Flatten(d.pending), Changed: d.changed, Lost: d.lost,
			}
		}
		if all = append(all, s); n.lookups == 0 {
			forgotten[n] = true
		}
	}
	return all, forgotten
}

// AttachMirrors follows the Restore of both kinds of node.
func (f *FS) AttachMirrors() {
	seen := make(map[*opening]bool)
	for _, h := range f.Files.All() {
		if o, ok := h.Ops.(*openFile); ok && !seen[o.opening] {
			seen[o.opening] = true
			f.trees.AttachMirror(o.opening.mirror.Load(), o.node.id)
		}
	}
}

func (f *FS) restoreOpening(n *node, s savedOpening, c openfile.Carrier) {
	o := &opening{
		entry: s.Entry, count: s.Count, lost: s.Lost, lasting: s.Lasting, direct: s.Direct, backing: openfile.InheritedBacking(s.Backing),
	}
	o.inode.Store(s.Inode)
	o.mirror.Store(s.Mirror)
	if o.gone.Store(s.Gone); !s.Gone {
		n.opening = o
	}
	if s.File != 0 || s.Writer != 0 {
		from := &source{file: c.File(s.File), writer: c.Writer(f.Req.Life, s.Writer, nil)}
		if from.writer != nil && s.Draft == nil {
			from.record = from.writer.Record()
		}
		o.readFrom(from)
	}
	if d := s.Draft; d != nil {
		o.draft = &draft{
			writer: d.Draft.Restore(f.Req.Life, c, nil), node: n, opening: o, ino: d.Ino, apart: d.Apart, emptiedBy: d.EmptiedBy,
			base: d.Base.restore(), pending: d.Pending.Change(), changed: d.Changed, lost: d.Lost, ended: make(chan struct{}),
		}
		o.draft.holds.Store(d.Holds)
		o.draft.failed.Store(d.Failed)
		o.draft.incomplete.Store(d.Incomplete)
		o.draft.superseded.Store(d.Superseded)
		o.draft.closing.Store(d.Closing)
		o.draft.invalidations.Store(1) // one may have been missed
		f.drafts.add(o.draft)
	}
	for _, h := range s.Handles {
		file := f.newFile(n, nil, 0)
		file.hasRead.Store(h.HasRead)
		if file.opening = o; h.HoldsDraft {
			file.draft = o.draft
		}
		f.Files.Restore(&file.Handle, h.Handle, c)
	}
}
