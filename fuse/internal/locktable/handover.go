package locktable

import (
	"errors"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/filelock"
)

// SavedFile is the locks of a file in a handover.
type SavedFile struct {
	Key     Key
	Listed  bool // Find finds it
	Shared  bool
	Broken  bool
	Handles []uint64 // that have joined it
	Holders []savedHolder
	Claim   []SavedFile
}

type savedHolder struct {
	Owner               Owner
	ID, Session, Handle uint64
	Ranges              filelock.Set
	PID, UID            uint32
	SID                 int
	Command, Path       string
	KnownOpen, Reported bool
	WatchedPID          uint32
}

// CheckHandover fails while the masters may have other locks than the table.
func (t *Table) CheckHandover() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for h := range t.unsure {
		return errs.E(errs.Busy, "lock", h.path, errors.New("a change waits for the cluster"))
	}
	return nil
}

// Save returns the locks of the files that those handles have joined. Nobody has a turn.
func (t *Table) Save(joined map[*File][]uint64) (all []SavedFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for f, handles := range joined {
		all = append(all, f.save(handles))
	}
	return all
}

func (f *File) save(handles []uint64) SavedFile {
	s := SavedFile{Key: f.key, Listed: f.t.files[f.key] == f, Shared: f.shared, Broken: f.broken, Handles: handles}
	for _, h := range f.holders {
		s.Holders = append(s.Holders, savedHolder{
			Owner: h.owner, ID: h.id, Session: h.session, Handle: h.handle, Ranges: h.ranges, Path: h.path, KnownOpen: h.knownOpen,
			Reported: h.reported,
			PID:      h.process.pid, UID: h.process.uid, SID: h.process.sid, Command: h.process.command, WatchedPID: h.watch.watchedPID(),
		})
		if h.late != nil { // which a crash ends
			s.Holders[len(s.Holders)-1].Ranges = h.late.left
		}
	}
	for _, l := range f.claim {
		s.Claim = append(s.Claim, l.file.save(nil))
	}
	return s
}

// Restore returns the locks of a file, as joined by all its handles.
func (t *Table) Restore(s SavedFile, descriptorOf func(handle uint64) Descriptor) *File {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inUse.Add(1)
	f := t.restore(s, descriptorOf)
	f.record()
	return f
}

func (t *Table) restore(s SavedFile, descriptorOf func(uint64) Descriptor) *File {
	f := t.newFile(s.Key)
	if f.shared, f.broken, f.users = s.Shared, s.Broken, len(s.Handles); s.Listed {
		t.files[f.key] = f
	}
	for _, x := range s.Holders {
		h := &holder{
			file: f, owner: x.Owner, id: x.ID, handle: x.Handle, path: x.Path, knownOpen: x.KnownOpen, reported: x.Reported,
			process: process{pid: x.PID, uid: x.UID, sid: x.SID, command: x.Command},
		}
		if h.set(x.Ranges, x.Session); h.isPublished() {
			h.recordSent()
		}
		if x.WatchedPID != 0 {
			h.watch = t.restoreWatch(watchKey{x.Owner.ID, x.WatchedPID})
			h.watch.holders[h] = descriptorOf(x.Handle)
		}
	}
	for _, x := range s.Claim {
		l := claimedLock{t.restore(x, nil), &Request{}}
		l.file.ofClaim, f.claim = true, append(f.claim, l)
	}
	return f
}

// watchedPID is 0 unless the locks are known to be a process's. w may be nil.
func (w *watch) watchedPID() uint32 {
	if w != nil && (w.pidfd >= 0 || w.exited) {
		return w.pid
	}
	return 0
}

func (t *Table) restoreWatch(key watchKey) *watch {
	if t.watched[key] == nil {
		pidfd, err := unix.PidfdOpen(int(key.pid), 0) // -1 after an error
		t.watched[key] = &watch{pid: key.pid, pidfd: pidfd, exited: errors.Is(err, unix.ESRCH), holders: map[*holder]Descriptor{}}
	}
	return t.watched[key]
}
