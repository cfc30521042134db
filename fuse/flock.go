package fuse

import (
	"context"
	"sync"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// The kernel keeps locks by node, but a file that is rewritten while somebody reads it has
// several nodes. So a writable mount keeps the locks of flock(2) itself, one for each file.
// Those of fcntl(2) stay with the kernel: an exclusive one needs a descriptor that writes,
// and all of those share a node.

// SetLkw is flock(2). Unlike other requests it ends on any signal, as on a local disk; the
// kernel repeats it if the handler has SA_RESTART. go-fuse starts another reader of requests
// when none is free, so those who wait hold up nobody.
func (w *writable) SetLkw(interrupt <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	o, l := w.lockOf(in)
	if l == nil {
		return gofuse.EBADF
	}
	for {
		unlocked, _ := l.try(o, in.Lk.Typ)
		if unlocked == nil {
			return gofuse.OK
		}
		select {
		case <-unlocked:
		case <-interrupt:
			return gofuse.EINTR
		case <-w.req.life.Done():
			return gofuse.Status(syscall.ENOTCONN)
		}
	}
}

// SetLk is flock(2) with LOCK_NB. It may overtake the RELEASE of a holder whose close(2)
// has returned, so it waits a moment unless a holder is known to be open.
func (w *writable) SetLk(_ <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	o, l := w.lockOf(in)
	if l == nil {
		return gofuse.EBADF
	}
	ctx, cancel := context.WithTimeout(w.req.life, closeTimeout)
	defer cancel()
	for {
		unlocked, stillOpen := l.try(o, in.Lk.Typ)
		switch {
		case unlocked == nil:
			return gofuse.OK
		case stillOpen || ctx.Err() != nil:
			return gofuse.EAGAIN
		}
		select {
		case <-unlocked:
		case <-ctx.Done():
		}
	}
}

// lockOf returns the open file of a request and its lock; nil if the file is not open.
func (w *writable) lockOf(in *gofuse.LkIn) (*openFile, *fileLock) {
	o, ok := w.files.get(in.Fh)
	if !ok {
		return nil, nil
	}
	o.knownOpen.Store(o.flushes)
	if o.tree == nil {
		defer w.steady(in.NodeId).Unlock()
	}
	return o, w.locks.join(o)
}

// removeNodes takes the name from the nodes of a path and from their lock: what comes there
// next is another file.
func (w *writable) removeNodes(p string) {
	w.locks.remove(p, w.table.nodesAt(p))
	w.table.remove(p)
}

// lockKey identifies a file, whatever its version.
type lockKey struct {
	path    string
	removal uint32 // 0 while the file has that path; else which removal took it away
	inode   uint64 // in place of both, in a tree
}

// lockTable holds the locks of the open files on which flock(2) was called, so the kernel's
// limits on descriptors bound it. The zero value is empty. It is safe for concurrent use.
type lockTable struct {
	mu       sync.Mutex
	byKey    map[lockKey]*fileLock
	removals uint32
}

// join returns the lock of an open file, which is the same until leave. The caller holds
// the path lock.
func (t *lockTable) join(o *openFile) *fileLock {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o.lock != nil {
		return o.lock
	}
	key := lockKey{path: o.node.path(), removal: o.node.removal}
	if o.tree != nil {
		key = lockKey{inode: o.tree.inode}
	}
	if o.lock = t.byKey[key]; o.lock == nil {
		if t.byKey == nil {
			t.byKey = make(map[lockKey]*fileLock)
		}
		o.lock = &fileLock{key: key, holders: make(map[*openFile]struct{})}
		t.byKey[key] = o.lock
	}
	o.lock.users++
	return o.lock
}

// leave unlocks a file that was closed.
func (t *lockTable) leave(o *openFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := o.lock
	if l == nil {
		return
	}
	l.try(o, syscall.F_UNLCK)
	if l.users--; l.users == 0 && t.byKey[l.key] == l {
		delete(t.byKey, l.key)
	}
}

// remove gives the file at p, which has those nodes, a key of its own.
func (t *lockTable) remove(p string, nodes []*node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removals = max(t.removals+1, 1)
	for _, n := range nodes {
		n.removal = t.removals
	}
	t.rekey(lockKey{path: p}, lockKey{path: p, removal: t.removals})
}

// rename has a lock follow its file to a path that is free.
func (t *lockTable) rename(from, to string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rekey(lockKey{path: from}, lockKey{path: to})
}

func (t *lockTable) rekey(from, to lockKey) {
	if l := t.byKey[from]; l != nil {
		delete(t.byKey, from)
		l.key, t.byKey[to] = to, l
	}
}

// fileLock is the lock of one file.
type fileLock struct {
	// Guarded by the table's lock.
	key   lockKey
	users int // open files that have joined

	mu        sync.Mutex
	holders   map[*openFile]struct{}
	exclusive bool
	unlocked  chan struct{} // made by the first who is refused
}

// try has o hold the lock as F_RDLCK, F_WRLCK or F_UNLCK say, and returns nil. If others are in
// the way, o has lost what it held, as in Linux. Then unlocked is closed when it is worth
// trying again, and stillOpen says that no RELEASE under way can free the lock.
func (l *fileLock) try(o *openFile, kind uint32) (unlocked <-chan struct{}, stillOpen bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, held := l.holders[o]
	delete(l.holders, o)
	if held && len(l.holders) <= 1 && l.unlocked != nil { // the last holder may be waiting too, in another thread
		close(l.unlocked)
		l.unlocked = nil
	}
	switch {
	case kind == syscall.F_UNLCK:
		return nil, false
	case len(l.holders) == 0 || kind == syscall.F_RDLCK && !l.exclusive:
		l.holders[o], l.exclusive = struct{}{}, kind == syscall.F_WRLCK
		return nil, false
	}
	if l.unlocked == nil {
		l.unlocked = make(chan struct{})
	}
	for holder := range l.holders {
		if holder.knownOpen.Load() {
			return l.unlocked, true
		}
	}
	return l.unlocked, false
}
