package client

import (
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/session"
)

// What a mount's client keeps in a ledger, so that another process can continue after a crash.

var errWritesLost error = errs.Errorf(errs.Unknown, "the mount's process has crashed, and what was written since the last close or fsync may be lost").
	WithHint("write the file again")

// crashRecords is the client's part of a ledger.
type crashRecords struct {
	ledger atomic.Pointer[ledger.Ledger]
	// fenced is closed when no commit of the crashed process can succeed any more; nil if it had no drafts.
	fenced chan struct{}

	mu        sync.Mutex
	session   ledger.Slot
	lockGroup uint64
}

type sessionRecord struct{ ID, LockGroup uint64 }

// RecordTo has the client of a mount keep in l what Recover needs. It comes before the first use. k may be nil.
func (c *Client) RecordTo(l *ledger.Ledger, k *Locker) {
	c.crash.ledger.Store(l)
	c.crash.recordSession(c.trees.session.Current(), k)
}

// recordSession keeps the last Locker if k is nil.
func (r *crashRecords) recordSession(id uint64, k *Locker) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if k != nil {
		r.lockGroup = k.group
	}
	ledger.Put(r.ledger.Load(), &r.session, sessionRecord{id, r.lockGroup})
}

// WriterRecord is a Writer that has nothing to lose.
type WriterRecord struct{ State writerState }

// Record returns nil if the writer has changes that are not committed, or has failed.
func (w *Writer) Record() *WriterRecord {
	s := w.save()
	if s.Changed || s.Err.Err() != nil {
		return nil
	}
	if !s.Nameless { // its draft has served reads
		s.Draft, s.Number = nil, 0
	}
	return &WriterRecord{s}
}

// Recover is Restore from the ledger of a process that has crashed. The caller adds the files and writers. No change
// and no attempt of that process had a number above floor.
func (c *Client) Recover(old *ledger.Ledger, floor uint64, k *Locker) *Handover {
	c.suspended.Store(true)
	h := &Handover{c: c, writers: make(map[int]*Writer)}
	for s := range ledger.All[sessionRecord](old) {
		h.state.Session, h.state.LockGroup = session.Stamp{Session: s.ID, Number: floor}, s.LockGroup
	}
	h.continueSession(k)
	h.findOrphans(old, floor)
	return h
}

// AddEntry returns the number of a file that reads the version of e; 0 for nil.
func (h *Handover) AddEntry(e *Entry) int {
	if e == nil {
		return 0
	}
	if inode := e.Inode(); inode != nil && len(h.state.Held) < session.MaxOpen {
		h.state.Held = append(h.state.Held, inode.Number, inode.Content)
	}
	s := fileState{Entry: *e}
	if e.Ticket == nil { // the first read renews it
		s.Entry.Ticket = &block.Ticket{MountID: e.MountID, FileID: e.FileID, Length: e.Size, BlockSize: e.BlockSize, Expiry: time.Unix(1, 0)}
	}
	h.state.Files = append(h.state.Files, s)
	return len(h.state.Files)
}

// AddRecord returns the number of a writer.
func (h *Handover) AddRecord(r *WriterRecord) int {
	h.saved = append(h.saved, r.State)
	return len(h.saved)
}

// AddLostWriter returns the number of a writer of e whose calls fail.
func (h *Handover) AddLostWriter(e *Entry) int {
	return h.AddRecord(&WriterRecord{writerState{Path: e.Path, Entry: e, Size: e.Size, Changed: true, Err: errs.Flatten(errWritesLost)}})
}
