package locktable

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/fuse/internal/procstatus"
)

// A program that has lost a lock does not know, and must not go on to change what the lock
// protected, which may be any file. Which processes that concerns the kernel does not say: the one
// that locked may be flock(1), and gone. So it is all those in its session (setsid(2)), those
// that have a file of that name open, as a daemon that has left the session, and their descendants.
// Other programs on the mount go on.

// maxAncestors bounds those that are looked at.
const maxAncestors = 256

// process is who took a lock. One that the mount cannot see has only a uid.
type process struct {
	pid, uid uint32
	sid      int
	command  string
}

func processOf(pid, uid uint32) process {
	return process{pid: pid, uid: uid, sid: sidOf(pid), command: procstatus.Command(pid)}
}

// sidOf returns the session ID of a thread; 0 if it is not known.
func sidOf(pid uint32) int {
	if pid == 0 {
		return 0
	}
	sid, _ := unix.Getsid(int(pid))
	return max(sid, 0)
}

// losers are the programs that have lost locks.
type losers struct {
	sids  map[int]bool
	names map[string]bool // the last ones of the files' paths
}

// mayInclude reports false if neither a thread nor its ancestors are among them.
func (l losers) mayInclude(pid uint32) bool {
	for range maxAncestors {
		parent, err := procstatus.ID(pid, "PPid")
		if err != nil || l.sids[0] || l.sids[sidOf(pid)] || l.hasOpen(pid) {
			return true
		}
		if pid = parent; pid <= 1 {
			return l.sids[sidOf(pid)]
		}
	}
	return true
}

// hasOpen reports whether a process is known to have one of the files open.
func (l losers) hasOpen(pid uint32) bool {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	descriptors, _ := os.ReadDir(dir)
	return slices.ContainsFunc(descriptors, func(fd os.DirEntry) bool {
		file, _ := os.Readlink(dir + fd.Name())
		return l.names[path.Base(strings.TrimSuffix(file, " (deleted)"))]
	})
}

// lost yields the holders whose locks are lost. The table's lock is held.
func (t *Table) lost() iter.Seq[*holder] {
	return func(yield func(*holder) bool) {
		for _, holders := range t.sessions {
			for h := range holders {
				if !h.isLost() {
					break
				} else if !h.file.ofClaim && !yield(h) {
					return
				}
			}
		}
	}
}

// report logs a lost lock, once. The table's lock is held.
func (t *Table) report(h *holder) {
	if h.reported || h.file.ofClaim {
		return
	}
	h.reported = true
	t.losses.Add(1)
	t.log.Error("a file lock was lost, because the masters did not hear from this mount in time; its program gets EIO until it closes the file",
		slog.String("path", h.path), slog.Any("pid", h.process.pid), slog.String("command", h.process.command))
}

// Fence returns the session that a thread's changes of trees are to depend on; 0 for none. lost
// says that it has ended already.
func (t *Table) Fence(pid uint32) (session uint64, lost bool) {
	if t.Empty() || t.cluster == nil {
		return 0, false
	}
	var ended uint64
	current, l := t.cluster.Session(), losers{map[int]bool{}, map[string]bool{}}
	t.mu.Lock()
	if t.sessions[current] != nil {
		session = current
	}
	for h := range t.lost() {
		ended, l.sids[h.process.sid], l.names[path.Base(h.path)] = h.session, true, true
	}
	if t.mu.Unlock(); ended != 0 && l.mayInclude(pid) {
		return ended, true
	}
	return session, false
}

// Lost reports whether a lock that was taken by an open file is known to be lost.
func (f *File) Lost(handle uint64) bool {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	for _, h := range f.holders {
		if h.handle == handle && h.isLost() {
			return true
		}
	}
	return false
}

// Confirm asks the leader whether the locks that protect a file still hold: it is ErrLost if one does
// not. That is all the fencing there is for a commit that the masters do not make.
func (t *Table) Confirm(ctx context.Context, key Key) error {
	if database, ok := strings.CutSuffix(key.Path, LogSuffix); ok {
		if err := t.Find(Key{Path: database + IndexSuffix}).confirm(ctx); err != nil {
			return err
		}
	}
	return t.Find(key).confirm(ctx)
}

// confirm is Confirm for the file's own locks. f may be nil.
func (f *File) confirm(ctx context.Context) error {
	if f == nil {
		return nil
	}
	f.t.mu.Lock()
	c := f.claim
	if f.t.mu.Unlock(); c != nil {
		f = c[0].file
	}
	held := f.matching(func(h *holder) bool { return h.session != 0 })
	if len(held) == 0 {
		return nil
	}
	_, err := f.t.cluster.Test(ctx, held[0].lock(nil), false)
	if len(f.matching((*holder).isLost)) > 0 {
		return ErrLost
	}
	return err
}
