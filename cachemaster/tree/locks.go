package tree

import (
	"cmp"
	"iter"
	"strings"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/filelock"
)

// maxLocked bounds the ranges in all locks of one session.
const maxLocked = 1 << 16

var errFenced error = errs.Errorf(errs.Unknown, "a file lock was lost, because the masters did not hear from this client in time").
	WithHint("start the program again; check this host, and its network to the masters")

// Lock is a lock with the session that owns it.
type Lock struct {
	Session uint64
	*api.TreeLock
}

func (l Lock) key() string { return key(locks, l.Session, l.GetHolder()) }

// filePrefix begins the index keys of all locks of l's file.
func (l Lock) filePrefix() string { return key(lockIndex, l.GetInode()) + string(l.GetPath()) + "\x00" }

func (l Lock) indexKey() string { return l.filePrefix() + l.key()[1:] }

// isDecided reports whether two locks of one file need no check against each other.
func (l Lock) isDecided(other Lock) bool {
	return l.Session == other.Session &&
		(l.GetHolder() == other.GetHolder() || l.GetGroup() == other.GetGroup() && !l.GetMoved() && !other.GetMoved())
}

// indexed returns the lock of an index key, or of its end.
func (t *Tx) indexed(rest string) Lock {
	id := rest[max(len(rest)-2*numberSize, 0):]
	return Lock{number(id), need[api.TreeLock](t, key(locks)+id)}
}

func (t *Tx) saveLock(l Lock) {
	var exclusive []byte
	if wire.ToRanges(l.GetRanges()).HasExclusive() {
		exclusive = []byte{1}
	}
	t.save(l.key(), l.TreeLock)
	t.put(l.indexKey(), exclusive)
}

func (t *Tx) deleteLock(l Lock) {
	t.delete(l.key())
	t.delete(l.indexKey())
}

// Locks yields the locks that follow a cursor, each with its own.
func (t *Tx) Locks(after string) iter.Seq2[string, Lock] {
	return func(yield func(string, Lock) bool) {
		for rest, value := range t.scan(key(locks), after+"\x00") {
			if !yield(rest, Lock{number(rest), decode[api.TreeLock](t, value)}) {
				return
			}
		}
	}
}

// Held returns what the holder of l has now. If that is nothing, it is l without ranges.
func (t *Tx) Held(l Lock) Lock {
	held := load[api.TreeLock](t, l.key())
	if held == nil {
		held = &api.TreeLock{
			Holder: l.GetHolder(), Group: l.GetGroup(), Inode: l.GetInode(), Path: l.GetPath(), Flock: l.GetFlock(),
			Pid: l.GetPid(), Uid: l.GetUid(), Command: l.GetCommand(),
		}
	}
	return Lock{l.Session, held}
}

// Conflict returns a range that keeps the holder of a lock from getting others; nil if there is none.
func (t *Tx) Conflict(held Lock, ranges filelock.Set) *filelock.Range {
	var wanted filelock.Set
	has := wire.ToRanges(held.GetRanges())
	for _, r := range ranges {
		if !has.Covers(r) {
			wanted = append(wanted, r)
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	sharing := !wanted.HasExclusive()
	for rest, exclusive := range t.scan(held.filePrefix(), "") {
		if sharing && len(exclusive) == 0 {
			continue
		}
		other := t.indexed(rest)
		if other.GetFlock() != held.GetFlock() || other.isDecided(held) {
			continue
		}
		theirs := wire.ToRanges(other.GetRanges())
		for _, r := range wanted {
			if conflict := theirs.Conflict(r); conflict != nil {
				return conflict
			}
		}
	}
	return nil
}

// CheckLock refuses a lock that is malformed.
func CheckLock(l *api.TreeLock) error {
	p := string(l.GetPath())
	if l == nil || (l.GetInode() == 0) == (p == "") || len(p) > block.MaxPathLength || strings.Contains(p, "\x00") ||
		len(l.GetCommand()) > maxID || !wire.ToRanges(l.GetRanges()).Valid() {
		return errs.Errorf(errs.Invalid, "a lock names an inode or a path, and up to %d ranges in order", filelock.MaxRanges)
	}
	return nil
}

func (c *change) setLock(op *api.TreeLock) error {
	id := c.op.GetStamp().GetSession()
	s, ranges := c.Session(id), wire.ToRanges(op.GetRanges())
	if err := CheckLock(op); err != nil {
		return err
	} else if s == nil {
		return errs.Errorf(errs.Invalid, "a lock needs a session")
	}
	l := c.Held(Lock{id, op})
	if c.result.Conflict = wire.FromRange(c.Conflict(l, ranges)); c.result.GetConflict() != nil {
		return nil
	}
	if s.LockedRanges += uint32(len(ranges) - len(l.GetRanges())); s.GetLockedRanges() > maxLocked {
		return errs.Errorf(errs.NoSpace, "a client may have up to %d locked ranges", maxLocked)
	}
	l.SinceNs, l.Ranges = cmp.Or(l.GetSinceNs(), c.now), op.GetRanges()
	if len(ranges) > 0 {
		c.saveLock(l)
	} else {
		c.deleteLock(l)
	}
	c.save(key(sessions, id), s)
	if n, _ := c.Inode(l.GetInode()); n.Exists() && ranges.HasExclusive() {
		c.markLocked(n, l.GetFlock())
	}
	return nil
}

// markLocked notes that a file is one that programs change under locks.
func (t *Tx) markLocked(n Inode, flock bool) {
	mark := &n.RangeLocked
	if flock {
		mark = &n.Flocked
	}
	if !*mark {
		*mark = true
		t.saveInode(n)
	}
}

// LocksAt returns up to limit locks by path that are at or below p.
func (t *Tx) LocksAt(p string, limit int) (all []Lock) {
	for _, next := range []string{"\x00", "/"} {
		for _, rest := range t.rests(key(lockIndex, 0)+p+next, limit) {
			all = append(all, t.indexed(rest))
		}
	}
	return all[:min(len(all), limit)]
}

func (t *Tx) moveLocks(op *api.TreeMoveLocks) {
	for _, l := range t.LocksAt(string(op.GetFrom()), unlimited) {
		if to := string(op.GetTo()) + strings.TrimPrefix(string(l.GetPath()), string(op.GetFrom())); len(to) <= block.MaxPathLength {
			t.deleteLock(l)
			l.Path, l.Moved = []byte(to), l.GetMoved() || l.Session != op.GetSession()
			t.saveLock(l)
		}
	}
}

func (t *Tx) dropLocksOf(session uint64) {
	for _, rest := range t.rests(key(locks, session), unlimited) {
		t.deleteLock(t.indexed(key(locks, session) + rest))
	}
}
