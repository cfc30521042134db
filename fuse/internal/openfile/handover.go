package openfile

import (
	"context"
	"maps"

	"millrace/client"
)

// Carrier takes files and writers to another process by numbers, as client.Handover does.
type Carrier interface {
	AddFile(f File) int
	AddWriter(w *client.Writer) int
	File(number int) File
	Writer(ctx context.Context, number int, awaited func()) *client.Writer
}

// SavedHandle is a Handle in a handover.
type SavedHandle struct {
	ID              uint64
	File            int
	Size            int64
	Opener          uint32
	Writes, Flushes bool
	EmptiedBy       uint32
	Head            []byte // which may be all that is left of the version
	Request         uint64 // that has opened it, if that may be unanswered
}

// Save returns the state of the handle with that ID.
func (h *Handle) Save(id uint64, c Carrier) SavedHandle {
	s := h.describe(id)
	if s.File = c.AddFile(h.File); h.head.buf != nil {
		s.Head = h.head.buf.bytes
	}
	return s
}

func (h *Handle) describe(id uint64) SavedHandle {
	return SavedHandle{ID: id, Size: h.Size, Writes: h.Writes, Flushes: h.Flushes, EmptiedBy: h.EmptiedBy, Opener: h.Opener}
}

// Restore fills in a handle that has its Ops, and enters it.
func (t *Table) Restore(h *Handle, s SavedHandle, c Carrier) {
	h.Opener = s.Opener
	h.File, h.Size, h.Writes, h.Flushes, h.EmptiedBy = c.File(s.File), s.Size, s.Writes, s.Flushes, s.EmptiedBy
	if s.Size > 0 && int64(len(s.Head)) == s.Size {
		h.head.buf = t.heads.get(s.Size)
		copy(h.head.buf.bytes, s.Head)
	}
	t.Put(s.ID, h)
	t.record(h, s.ID, s.Request)
}

// SavedDraft is a Draft in a handover.
type SavedDraft struct {
	Writer             int
	Changes, Committed uint64
	Authors            map[uint64]uint64
}

// SaveState returns the state of the draft.
func (d *Draft) SaveState(c Carrier) SavedDraft {
	return SavedDraft{c.AddWriter(d.Writer), d.changes, d.committed, d.authors}
}

// Restore is the reverse of Draft.SaveState.
func (s SavedDraft) Restore(ctx context.Context, c Carrier, awaited func()) *Draft {
	d := NewDraft(c.Writer(ctx, s.Writer, awaited))
	d.changes, d.committed = s.Changes, s.Committed
	maps.Copy(d.authors, s.Authors)
	return d
}

// ID returns the kernel's name for the backing, which outlasts this process.
func (b Backing) ID() int32 { return b.id }

// InheritedBacking returns the backing with that ID. The kernel keeps its file open.
func InheritedBacking(id int32) Backing { return Backing{id: id} }
