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
	watched := make(map[*watch]uint32)
	for key, w := range t.watched {
		if w.pidfd >= 0 || w.exited {
			watched[w] = key.pid
		}
	}
	for f, handles := range joined {
		all = append(all, f.save(handles, watched))
	}
	return all
}

func (f *File) save(handles []uint64, watched map[*watch]uint32) SavedFile {
	s := SavedFile{Key: f.key, Listed: f.t.files[f.key] == f, Shared: f.shared, Handles: handles}
	for _, h := range f.holders {
		s.Holders = append(s.Holders, savedHolder{
			Owner: h.owner, ID: h.id, Session: h.session, Handle: h.handle, Ranges: h.ranges, Path: h.path, KnownOpen: h.knownOpen,
			Reported: h.reported,
			PID:      h.process.pid, UID: h.process.uid, SID: h.process.sid, Command: h.process.command, WatchedPID: watched[h.watch],
		})
	}
	for _, l := range f.claim {
		s.Claim = append(s.Claim, l.file.save(nil, nil))
	}
	return s
}

// Restore returns the locks of a file, as joined by all its handles.
func (t *Table) Restore(s SavedFile, descriptorOf func(handle uint64) Descriptor) *File {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inUse.Add(1)
	return t.restore(s, descriptorOf)
}

func (t *Table) restore(s SavedFile, descriptorOf func(uint64) Descriptor) *File {
	f := t.newFile(s.Key)
	if f.shared, f.users = s.Shared, len(s.Handles); s.Listed {
		t.files[f.key] = f
	}
	for _, x := range s.Holders {
		h := &holder{
			file: f, owner: x.Owner, id: x.ID, handle: x.Handle, path: x.Path, knownOpen: x.KnownOpen, reported: x.Reported,
			process: process{pid: x.PID, uid: x.UID, sid: x.SID, command: x.Command},
		}
		if h.set(x.Ranges, x.Session); x.WatchedPID != 0 {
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

func (t *Table) restoreWatch(key watchKey) *watch {
	if t.watched[key] == nil {
		pidfd, err := unix.PidfdOpen(int(key.pid), 0) // -1 after an error
		t.watched[key] = &watch{pidfd: pidfd, exited: errors.Is(err, unix.ESRCH), holders: map[*holder]Descriptor{}}
	}
	return t.watched[key]
}
