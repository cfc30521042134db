package locktable

import (
	"cmp"
	"context"
	"slices"
	"syscall"
	"time"

	"millrace/internal/filelock"
	"millrace/internal/ledger"
)

// The kernel lets close(2) return before it tells of the last one, so a request that is not to wait
// may overtake that. It waits for so long if the holder may have closed: in this mount, and for
// flock(2) in another.
const (
	localGrace  = 200 * time.Millisecond
	remoteGrace = 50 * time.Millisecond
)

// maxChain bounds the waiters that are followed to find a deadlock, as in Linux.
const maxChain = 10

// Descriptor keeps an open file coherent with its locks. It is used for shared files alone.
type Descriptor interface {
	// Refresh brings it to the newest version after a lock was granted. An error takes the lock back.
	Refresh() error
	// Commit stores what was written before a lock is given up or weakened.
	Commit(exclusive bool) error
}

// Request is a call of flock(2) or fcntl(2).
type Request struct {
	Owner
	filelock.Range

	Descriptor Descriptor
	Path       string // for the log
	Handle     uint64 // of the open file
	Flushes    bool   // each close of that is told at once
	PID, UID   uint32
	Thread     uint32 // which waits for the answer
}

// Conflict is a lock that is in the way.
type Conflict struct {
	filelock.Range

	PID uint32 // 0 in another mount
}

// File is the locks of one file. Its errors are a syscall.Errno, those of a Descriptor, ErrLost, or
// the masters'.
type File struct {
	t    *Table
	turn chan struct{} // holds an element while its locks change

	ofClaim bool  // it has one lock, which is the mount's own
	claim   claim // of a WAL index with locked ranges; changed with both the turn and the table's lock
	broken  bool  // a crash has lost bytes of that database, so the index is wrong until its last user leaves; likewise

	// Guarded by the turn.
	arrived time.Time // when the one who has it began to wait for it
	failed  time.Time // when the masters last gave no answer
	failure error

	// Guarded by the table's lock.
	key     Key
	users   int
	slot    ledger.Slot
	shared  bool
	holders map[Owner]*holder
	changed chan struct{} // made by the first who waits
}

type waiter struct {
	file *File
	*Request
}

// begin takes the turn. It is EINTR if it has to wait, and ctx ends first.
func (f *File) begin(ctx context.Context) error {
	arrived := time.Now()
	select {
	case f.turn <- struct{}{}:
	default:
		select {
		case f.turn <- struct{}{}:
		case <-ctx.Done():
			return syscall.EINTR
		}
	}
	f.arrived = arrived
	return nil
}

func (f *File) end() {
	f.t.mu.Lock()
	f.record()
	f.t.mu.Unlock()
	<-f.turn
}

func (f *File) isShared() bool {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	return f.shared
}

// blocker returns a holder in this mount that is in the way of r, and its range. It prefers one that
// is known to be open. The table's lock is held.
func (f *File) blocker(r *Request) (found *holder, at *filelock.Range) {
	for owner, h := range f.holders {
		if owner == r.Owner || owner.Flock != r.Flock {
			continue
		}
		if conflict := h.ranges.Conflict(r.Range); conflict != nil {
			if found, at = h, conflict; h.knownOpen {
				break
			}
		}
	}
	return found, at
}

// holderOf returns the holder of a request, which is new if its owner has nothing.
func (f *File) holderOf(r *Request) *holder {
	f.t.mu.Lock()
	h := f.holders[r.Owner]
	if f.t.mu.Unlock(); h == nil {
		return f.newHolder(r)
	}
	return h
}

// Test returns what is in the way of r; nil if nothing is. It takes the turn, or it would miss a lock
// of this mount that the masters have granted, and that other mounts have seen.
func (f *File) Test(ctx context.Context, r *Request) (*Conflict, error) {
	if err := f.begin(ctx); err != nil {
		return nil, err
	}
	defer f.end()
	f.freeExitedFor(r)
	f.t.mu.Lock()
	other, at := f.blocker(r)
	if f.t.mu.Unlock(); other != nil {
		return &Conflict{*at, other.process.pid}, nil
	} else if f.claim != nil {
		return nil, nil
	}
	at, err := f.testCluster(ctx, r, false)
	if at == nil {
		return nil, err
	}
	return &Conflict{Range: *at}, nil
}

func (f *File) testCluster(ctx context.Context, r *Request, wait bool) (*filelock.Range, error) {
	if index := f.index(r); index != nil {
		return f.newClaim(r, index).test(ctx, wait)
	}
	h := f.holderOf(r)
	if h.id == 0 {
		return nil, nil
	}
	return f.t.cluster.Test(ctx, h.lock(filelock.Set{r.Range}), wait)
}

// refusal is why a lock was not granted yet.
type refusal struct {
	changed   <-chan struct{} // closed when it is worth trying again; nil if another mount has the lock
	knownOpen bool
}

// Lock waits for a lock. It is EINTR when ctx ends first.
func (f *File) Lock(ctx context.Context, r *Request) error {
	w := &waiter{f, r}
	defer f.t.stopWaiting(w)
	for {
		refused, err := f.try(ctx, r)
		switch {
		case refused == nil:
			return err
		case refused.changed != nil && !f.t.mayWait(w):
			return syscall.EDEADLK
		}
		if err := f.await(ctx, r, refused); ctx.Err() != nil {
			return syscall.EINTR
		} else if err != nil {
			return err
		}
	}
}

// TryLock is EAGAIN where Lock would wait.
func (f *File) TryLock(ctx context.Context, r *Request) error {
	for began := time.Now(); ; {
		refused, err := f.try(ctx, r)
		if refused == nil {
			return err
		}
		var grace time.Duration
		if refused.changed == nil && r.Flock {
			grace = remoteGrace
		} else if refused.changed != nil && !refused.knownOpen {
			grace = localGrace
		}
		if time.Since(began) >= grace {
			return syscall.EAGAIN
		}
		brief, cancel := context.WithDeadline(ctx, began.Add(grace))
		err = f.await(brief, r, refused)
		if cancel(); err != nil {
			return syscall.EAGAIN
		}
	}
}

// await returns nil when a request that was refused is worth trying again.
func (f *File) await(ctx context.Context, r *Request, refused *refusal) error {
	for refused.changed == nil {
		if at, err := f.testCluster(ctx, r, true); at == nil {
			return err
		}
	}
	select {
	case <-refused.changed:
	case <-ctx.Done(): // a holder that is closing has the turn, for which the last try waits
	}
	return nil
}

// mayWait enters a waiter, unless the owner that it waits for is waiting for it.
func (t *Table) mayWait(w *waiter) bool {
	if w.Flock {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for next, n := w, 0; next != nil && n < maxChain; n++ {
		h, _ := next.file.blocker(next.Request)
		if h == nil {
			break
		} else if h.owner == w.Owner {
			return false
		}
		next = t.waiting[h.owner.ID]
	}
	t.waiting[w.ID] = w
	return true
}

func (t *Table) stopWaiting(w *waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting[w.ID] == w {
		delete(t.waiting, w.ID)
	}
}

// try grants a lock, or fails, or returns a refusal. A refused flock(2) has lost what it held, as in
// Linux: two that want to turn a shared lock into an exclusive one would wait for each other.
func (f *File) try(ctx context.Context, r *Request) (*refusal, error) {
	if err := f.begin(ctx); err != nil {
		return nil, err
	}
	defer f.end()
	f.freeExitedFor(r)
	if err := f.finishUnlocks(); err != nil {
		return nil, err
	}
	h := f.holderOf(r)
	if h.isLost() {
		return nil, ErrLost
	}
	refused := f.refusal(r)
	if refused == nil {
		if granted, err := f.claimAndGrant(h, r); granted || err != nil {
			return nil, err
		}
		refused = &refusal{}
	}
	if r.Flock && len(h.ranges) > 0 {
		err := f.unlock(h, r.Range, r.Descriptor)
		if err != nil {
			return nil, err
		} else if refused.changed != nil {
			refused = f.refusal(r) // that unlock is no reason to try again
		}
	}
	return refused, nil
}

// refusal returns nil unless a holder in this mount is in the way. The caller has the turn.
func (f *File) refusal(r *Request) *refusal {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	other, _ := f.blocker(r)
	if other == nil {
		return nil
	}
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return &refusal{f.changed, other.knownOpen}
}

// grant reports false if another mount is in the way. The caller has the turn.
func (f *File) grant(h *holder, r *Request) (bool, error) {
	before, after := h.ranges, h.ranges.With(r.Range)
	if len(after) > filelock.MaxRanges {
		return false, syscall.ENOLCK
	}
	if h.isPublished() && !r.Exclusive && before.Within(r.Range).HasExclusive() {
		if err := r.Descriptor.Commit(true); err != nil {
			return false, err
		}
	}
	if !slices.Equal(before, after) {
		if conflict, err := h.publish(f.t.life, after); h.isLost() {
			return false, ErrLost
		} else if err != nil {
			h.reduce(common(before, after)) // the masters may have either
			return false, err
		} else if conflict != nil {
			return false, nil
		}
	}
	if h.isPublished() && !before.Covers(r.Range) {
		if err := r.Descriptor.Refresh(); err != nil {
			h.shrink(common(before, after))
			return false, err
		}
	}
	f.t.watchExit(h, r)
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	h.handle, h.knownOpen = r.Handle, r.Flushes
	return true, nil
}

// common returns what a holder had before a change, without what it has weakened by it.
func common(before, after filelock.Set) filelock.Set {
	for _, r := range before {
		for _, now := range after.Within(r) {
			if r.Exclusive && !now.Exclusive {
				before = before.With(filelock.Range{Start: max(r.Start, now.Start), End: min(r.End, now.End)})
			}
		}
	}
	return before
}

// Unlock frees the range of r. It does so also if it fails, perhaps later, unless that would take too many ranges.
func (f *File) Unlock(r *Request) error {
	return f.unlockAll(func(h *holder) bool { return h.owner == r.Owner }, r.Range, r.Descriptor)
}

// Flush is the close of a descriptor by a process, which frees all its locks of fcntl(2).
func (f *File) Flush(owner, handle uint64, d Descriptor) error {
	f.t.mu.Lock()
	for _, h := range f.holders {
		h.knownOpen = h.knownOpen && h.handle != handle
	}
	f.t.mu.Unlock()
	return f.unlockAll(func(h *holder) bool { return h.owner == Owner{ID: owner} }, filelock.Range{End: filelock.EOF}, d)
}

// Release is the last close of an open file, which frees the locks that were last taken by it.
func (f *File) Release(handle uint64, d Descriptor) error {
	return f.unlockAll(func(h *holder) bool { return h.handle == handle }, filelock.Range{End: filelock.EOF}, d)
}

// unlockAll frees a range of some holders. If there are none, it does not wait for the turn.
func (f *File) unlockAll(which func(*holder) bool, r filelock.Range, d Descriptor) (err error) {
	if len(f.matching(which)) == 0 {
		return nil
	} else if err := f.begin(f.t.life); err != nil {
		return err
	}
	defer f.end()
	for _, h := range f.matching(which) {
		err = cmp.Or(f.unlock(h, r, d), err)
	}
	return err
}

func (f *File) matching(which func(*holder) bool) (all []*holder) {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	for _, h := range f.holders {
		if which(h) {
			all = append(all, h)
		}
	}
	return all
}

// unlock commits, and frees a range. The caller has the turn.
func (f *File) unlock(h *holder, r filelock.Range, d Descriptor) (err error) {
	if h.late != nil {
		f.t.mu.Lock()
		h.late.left = h.late.left.Without(r)
		f.t.mu.Unlock()
		return h.finishUnlock()
	}
	freed, left := h.ranges.Within(r), h.ranges.Without(r)
	if len(freed) == 0 {
		return nil
	} else if len(left) > filelock.MaxRanges {
		return syscall.ENOLCK
	}
	session := h.session
	if h.isPublished() {
		err = d.Commit(freed.HasExclusive())
	}
	h.free(left, err)
	if err = cmp.Or(err, f.releaseIdleClaim(d)); session != 0 && session != f.t.cluster.Session() {
		f.t.mu.Lock()
		defer f.t.mu.Unlock()
		f.t.report(h)
		return ErrLost
	}
	return err
}
