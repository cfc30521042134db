package locktable

import (
	"context"
	"log/slog"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/fuse/internal/procstatus"
	"millrace/internal/filelock"
)

// The locks of a process end with it, even if a child has inherited the descriptor. The kernel tells
// that by a FLUSH, which most readers do without. Those are watched by a pidfd.

// maxWatched bounds the pidfds.
const maxWatched = 4096

// watchKey includes the process, since the kernel gives an owner's ID to another one after its end.
type watchKey struct {
	owner uint64
	pid   uint32
}

// watch is an owner that has locked by such a descriptor. Run drops it when it holds nothing. The
// table's lock guards it.
type watch struct {
	pid     uint32
	exited  bool // before this process took over
	pidfd   int  // -1 unless its locks are known to be a process's
	holders map[*holder]Descriptor
}

func (w *watch) hasExited() bool {
	for w != nil && w.pidfd >= 0 {
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(w.pidfd), Events: unix.POLLIN}}, 0); err != unix.EINTR {
			return n > 0
		}
	}
	return w != nil && w.exited
}

func (w *watch) close() {
	if w.pidfd >= 0 {
		_ = unix.Close(w.pidfd) // nothing was written
	}
	w.pidfd = -1
}

// newWatch is for a request that is not answered yet. FUSE does not say whether it is F_OFD_SETLK, whose
// lock has to outlast the process, so that is read from /proc.
func (t *Table) newWatch(r *Request) *watch {
	w := &watch{pid: r.PID, pidfd: -1, holders: map[*holder]Descriptor{}}
	command, err := procstatus.FcntlCommand(t.life, r.Thread)
	if err == nil && (command == unix.F_SETLK || command == unix.F_SETLKW) {
		w.pidfd, err = unix.PidfdOpen(int(r.PID), 0)
	}
	if err != nil {
		w.pidfd = -1
		t.unwatched.Do(func() {
			t.log.Info("a process that has a read lock cannot be watched; if a child inherits the descriptor, the lock lasts until that closes it",
				slog.String("path", r.Path), slog.Any("error", err), slog.String("hint", "run the mount as root, with CAP_SYS_PTRACE"))
		})
	}
	return w
}

// watchExit follows a grant. The caller has the turn.
func (t *Table) watchExit(h *holder, r *Request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h.unwatch(); r.Flock || r.Flushes || r.PID == 0 {
		return
	}
	key := watchKey{r.ID, r.PID}
	if t.watched[key] == nil && len(t.watched) < maxWatched {
		t.mu.Unlock() // /proc may wait for a close
		w := t.newWatch(r)
		if t.mu.Lock(); t.watched[key] == nil {
			t.watched[key] = w
		} else {
			w.close()
		}
	}
	if w := t.watched[key]; w != nil && !w.hasExited() { // else even the process ID is used again
		h.watch, w.holders[h] = w, r.Descriptor
	}
}

// unwatch is called with the table's lock.
func (h *holder) unwatch() {
	if h.watch != nil {
		delete(h.watch.holders, h)
		h.watch = nil
	}
}

// freeIfExited reports whether it has freed the holder, which may be nil. The caller has the turn.
func (f *File) freeIfExited(h *holder) bool {
	f.t.mu.Lock()
	if h == nil || !h.watch.hasExited() {
		f.t.mu.Unlock()
		return false
	}
	d := h.watch.holders[h]
	f.t.mu.Unlock()
	_ = f.unlock(h, filelock.Range{End: filelock.EOF}, d) // no program waits for it, and it was logged
	return h.late == nil
}

// freeExitedFor frees the locks of ended processes that a request would wait for, or take for its own.
// The caller has the turn.
func (f *File) freeExitedFor(r *Request) {
	for freed := true; freed; {
		f.t.mu.Lock()
		own := f.holders[r.Owner]
		other, _ := f.blocker(r)
		f.t.mu.Unlock()
		freed = f.freeIfExited(own) || f.freeIfExited(other)
	}
}

// freeExited frees the locks of all processes that have ended.
func (t *Table) freeExited(ctx context.Context) {
	var exited []*holder
	t.mu.Lock()
	for key, w := range t.watched {
		if len(w.holders) == 0 {
			w.close()
			delete(t.watched, key)
		} else if w.hasExited() {
			exited = slices.AppendSeq(exited, maps.Keys(w.holders))
		}
	}
	t.mu.Unlock()
	inTurn(ctx, exited, func(h *holder) { h.file.freeIfExited(h) })
}
