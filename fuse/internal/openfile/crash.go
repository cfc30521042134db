package openfile

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/ledger"
)

// Place says what a handle belongs to. Some fields are of one kind of node.
type Place struct {
	Owner                uint64 // a tree node, or the opening of a path node; their IDs differ
	Path                 string
	Borrowed, HoldsDraft bool
}

// HandleRecord is a Handle in the ledger.
type HandleRecord struct {
	Place

	Handle  SavedHandle
	HasFile bool
}

// Opened comes before the request that has opened a handle is answered.
func (t *Table) Opened(id uint64, request *gofuse.InHeader) {
	if h, ok := t.Get(id); ok {
		h.Opener = request.Pid
		t.record(h, id, request.Unique)
	}
}

// record enters a handle into the ledger.
func (t *Table) record(h *Handle, id, request uint64) {
	if t.Ledger != nil {
		r := HandleRecord{h.Ops.Record(), h.describe(id), h.File != nil}
		r.Handle.Request = request
		var s ledger.Slot
		ledger.Put(t.Ledger, &s, r)
		h.record.Store(uint32(s))
	}
}

// Unrecord is the first thing that a RELEASE does, which may never be resent.
func (t *Table) Unrecord(h *Handle) { t.Ledger.Erase(new(ledger.Slot(h.record.Swap(0)))) }

// cleanDraft is in the ledger while the draft of a node has nothing to lose.
type cleanDraft struct {
	Node      uint64
	Writer    *client.WriterRecord
	OwesClose bool
}

// RecordIfClean lets the draft of a node outlast a crash if all of it is committed, until it is Changed.
func (d *Draft) RecordIfClean(l *ledger.Ledger, node uint64) {
	if l == nil {
		return
	}
	changes, owes := d.Progress()
	w := d.Record()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ledger = l; w != nil && d.changes == changes {
		ledger.Put(l, &d.record, cleanDraft{node, w, owes})
	}
}

// Unrecord takes RecordIfClean back.
func (d *Draft) Unrecord() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ledger.Erase(&d.record)
}

// Recovery turns the ledger of a process that has crashed into the state that a handover would have had.
type Recovery struct {
	*client.Handover

	Old     *ledger.Ledger
	Floor   uint64                    // above all IDs that the process gave out
	Handles map[uint64][]HandleRecord // by owner
	Opened  map[uint64]uint64         // their IDs by request
	Lost    []string                  // the paths of the drafts that had changes

	clean map[uint64]cleanDraft
}

// NewRecovery reads the handles and drafts.
func NewRecovery(old *ledger.Ledger, floor uint64, to *client.Handover) *Recovery {
	r := &Recovery{Handover: to, Old: old, Floor: floor, Handles: map[uint64][]HandleRecord{}, Opened: map[uint64]uint64{}, clean: map[uint64]cleanDraft{}}
	for h := range ledger.All[HandleRecord](old) {
		r.Handles[h.Owner], r.Opened[h.Handle.Request&^kernel.Resent] = append(r.Handles[h.Owner], h), h.Handle.ID
	}
	for d := range ledger.All[cleanDraft](old) {
		r.clean[d.Node] = d
	}
	return r
}

// Draft returns that of a node, and its version. If it is lost, that is the one given, and its writer has failed.
func (r *Recovery) Draft(node uint64, version *client.Entry) (_ SavedDraft, _ *client.Entry, lost bool) {
	var s SavedDraft
	d, clean := r.clean[node]
	if clean {
		s.Writer, version = r.AddRecord(d.Writer), d.Writer.State.Entry
	} else {
		s.Writer, r.Lost = r.AddLostWriter(version), append(r.Lost, version.Path)
	}
	if !clean || d.OwesClose {
		s.Changes, s.Authors = 1, map[uint64]uint64{Anybody: 1}
	}
	return s, version, !clean
}

// LostAttr answers a GETATTR of a node whose draft a crash has lost. A smaller size would look like the file's end,
// and take pages from mappings. Who has come by its name finds another node.
func LostAttr(in *gofuse.GetAttrIn) gofuse.Status {
	if in.Flags()&gofuse.FUSE_GETATTR_FH != 0 {
		return gofuse.EIO
	}
	return kernel.Retry
}
