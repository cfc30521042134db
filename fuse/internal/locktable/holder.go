package locktable

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/filelock"
	"millrace/internal/ledger"
)

// Owner is whose a lock is: the open file's for flock(2), and for fcntl(2) what the kernel says.
type Owner struct {
	Flock bool
	ID    uint64
}

// holder is an owner with what it has locked of a file. Its fields change with both the file's turn
// and the table's lock, and are read with either; those at the end with the table's lock alone.
type holder struct {
	file    *File
	owner   Owner
	id      uint64 // in the cluster; 0 if the masters are not told of it
	process process
	path    string // for the log

	ranges  filelock.Set
	session uint64 // in which the masters have them, or the claim that covers them; else 0

	late *lateUnlock // may be nil

	handle    uint64 // of the open file by which it locked last
	knownOpen bool   // no RELEASE of that can be under way
	reported  bool   // as lost
	sent      ledger.Slot
	watch     *watch // may be nil
}

func (f *File) newHolder(r *Request) *holder {
	h := &holder{file: f, owner: r.Owner, path: r.Path, handle: r.Handle, process: process{pid: r.PID, uid: r.UID}}
	if f.isShared() {
		h.id, h.process = rand.Uint64(), processOf(r.PID, r.UID)
	}
	return h
}

// set enters what the holder has. The table's lock is held.
func (h *holder) set(ranges filelock.Set, session uint64) {
	f, t := h.file, h.file.t
	if delete(t.sessions[h.session], h); len(t.sessions[h.session]) == 0 {
		delete(t.sessions, h.session)
	}
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
	if h.ranges, h.session = ranges, session; len(ranges) == 0 {
		h.unwatch()
		if h.session = 0; f.holders[h.owner] == h {
			delete(f.holders, h.owner)
		}
		return
	}
	if f.holders[h.owner] = h; session == 0 {
		return
	}
	if t.sessions[session] == nil {
		t.sessions[session] = map[*holder]struct{}{}
	}
	t.sessions[session][h] = struct{}{}
}

func (h *holder) isPublished() bool { return h.id != 0 && h.session != 0 }

func (h *holder) isLost() bool { return h.session != 0 && h.session != h.file.t.cluster.Session() }

// lock describes the holder to the masters, with other ranges.
func (h *holder) lock(ranges filelock.Set) client.Lock {
	h.file.t.mu.Lock()
	defer h.file.t.mu.Unlock()
	return client.Lock{
		Holder: h.id, Inode: h.file.key.Inode, Path: h.file.key.Path, Flock: h.owner.Flock, Ranges: ranges,
		PID: h.process.pid, UID: h.process.uid, Command: h.process.command,
	}
}

// publish gives the holder other ranges, unless the masters know a conflict or do not answer. The
// caller has the file's turn.
func (h *holder) publish(ctx context.Context, ranges filelock.Set) (conflict *filelock.Range, err error) {
	t, session := h.file.t, h.session
	if h.id != 0 && !h.isLost() {
		t.mu.Lock()
		h.recordSent()
		t.mu.Unlock()
		session, conflict, err = h.send(ctx, ranges)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		delete(t.unsure, h)
	} else if h.session != 0 || session != 0 && !isRefusal(err) {
		t.unsure[h] = struct{}{}
	}
	if err == nil && conflict == nil {
		h.set(ranges, session)
	}
	if _, unsure := t.unsure[h]; !unsure && len(h.ranges) == 0 {
		t.Ledger.Erase(&h.sent)
	}
	return conflict, err
}

// send calls the masters, unless they have failed to answer while the caller waited for its turn.
func (h *holder) send(ctx context.Context, ranges filelock.Set) (session uint64, conflict *filelock.Range, err error) {
	f := h.file
	if f.failed.After(f.arrived) {
		return 0, nil, f.failure
	}
	session, conflict, err = f.t.cluster.Set(ctx, h.lock(ranges), h.session)
	if errs.KindOf(err) == errs.Unavailable {
		f.failed, f.failure = time.Now(), err
	}
	return session, conflict, err
}

func isRefusal(err error) bool {
	return slices.Contains([]errs.Kind{errs.Permission, errs.NoSpace, errs.Stale, errs.Invalid}, errs.KindOf(err))
}

// shrink leaves the holder with less than it has, whatever the masters say. The caller has the
// file's turn.
func (h *holder) shrink(ranges filelock.Set) {
	t := h.file.t
	if _, err := h.publish(t.life, ranges); err != nil {
		h.reduce(ranges)
	}
}

// reduce is shrink in the table alone, for a holder that is unsure.
func (h *holder) reduce(ranges filelock.Set) {
	h.file.t.mu.Lock()
	defer h.file.t.mu.Unlock()
	h.set(ranges, h.session)
}
