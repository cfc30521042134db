package locktable

import (
	"cmp"
	"context"
	"slices"
	"syscall"

	"millrace/internal/filelock"
)

// SQLite's WAL mode keeps an index in a shared mapping, which hosts cannot share, and locks it several
// times for each statement. So a mount claims that file while any of its programs has a range of it
// locked, and grants those ranges without the masters.

// What SQLite adds to the name of a database, for the index and the log.
const (
	IndexSuffix = "-shm"
	LogSuffix   = "-wal"
)

// pendingByte is the byte of a database that SQLite locks to keep new connections out. They wait for it as
// long as their busy timeout says, while a refused lock of the index is retried for a fixed 10 s.
const pendingByte = 1 << 30

// WALIndex is the Descriptor of such a file. It refreshes and commits the database and its log too.
type WALIndex interface {
	Descriptor
	// Database returns the key of the database, if a program of this mount locks that.
	Database() (_ Key, ok bool)
}

// claim is the locks that keep other mounts from a WAL index. They are not in the table's files, so
// only the masters know them, and they are in the way of no program here.
type claim []claimedLock

type claimedLock struct {
	file *File
	*Request
}

// unused is the Descriptor of a lock that protects no bytes.
type unused struct{}

func (unused) Refresh() error    { return nil }
func (unused) Commit(bool) error { return nil }

// index returns nil unless the request needs a claim.
func (f *File) index(r *Request) WALIndex {
	if index, ok := r.Descriptor.(WALIndex); ok && !r.Flock && f.isShared() {
		return index
	}
	return nil
}

// newClaim returns the locks in the order in which they are taken.
func (f *File) newClaim(r *Request, index WALIndex) (c claim) {
	add := func(key Key, start, end uint64, d Descriptor) {
		file := f.t.newFile(key)
		file.shared, file.ofClaim = true, true
		c = append(c, claimedLock{file, &Request{
			Start: start, End: end, Exclusive: true, Descriptor: d, Path: r.Path, Flushes: true, PID: r.PID, UID: r.UID,
		}})
	}
	if database, ok := index.Database(); ok {
		add(database, pendingByte, pendingByte, unused{})
	}
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	add(f.key, 0, filelock.EOF, struct{ Descriptor }{index}) // which needs no claim itself
	return c
}

// test returns the whole file if another mount is in the way.
func (c claim) test(ctx context.Context, wait bool) (*filelock.Range, error) {
	for _, l := range c {
		if at, err := l.file.testCluster(ctx, l.Request, wait); err != nil {
			return nil, err
		} else if at != nil {
			return &filelock.Range{End: filelock.EOF, Exclusive: true}, nil
		}
	}
	return nil, nil
}

// release commits by d, and then frees the locks.
func (c claim) release(d Descriptor) (err error) {
	for _, l := range slices.Backward(c) {
		err, d = cmp.Or(err, l.file.Release(l.Handle, d)), unused{}
	}
	return err
}

// session returns the one in which the first lock was set.
func (c claim) session() uint64 {
	h := c[0].file.holderOf(c[0].Request)
	h.file.t.mu.Lock()
	defer h.file.t.mu.Unlock()
	return h.session
}

// claimAndGrant is grant after the claim, if one is needed. The holder is lost with that. The caller has the turn.
func (f *File) claimAndGrant(h *holder, r *Request) (bool, error) {
	index := f.index(r)
	if index == nil {
		return f.grant(h, r)
	}
	if f.broken {
		return false, syscall.EIO
	}
	if f.claim == nil {
		if f.failed.After(f.arrived) {
			return false, f.failure
		}
		c := f.newClaim(r, index)
		for _, l := range c {
			if refused, err := l.file.try(f.t.life, l.Request); refused != nil || err != nil {
				_ = c.release(unused{}) // nothing was done under it
				f.failed, f.failure = l.file.failed, l.file.failure
				return false, err
			}
		}
		f.setClaim(c)
	}
	if len(h.ranges) == 0 { // nobody else knows it yet
		h.id, h.session = 0, f.claim.session()
	}
	granted, err := false, ErrLost
	if !h.isLost() {
		granted, err = f.grant(h, r)
	}
	return granted, cmp.Or(err, f.releaseIdleClaim(index))
}

// releaseIdleClaim gives the claim up unless a program has a range locked. The caller has the turn.
func (f *File) releaseIdleClaim(d Descriptor) error {
	c := f.claim
	if c == nil || f.hasRangeLocks() {
		return nil
	}
	defer f.setClaim(nil) // the commit may Confirm it
	return c.release(d)
}

func (f *File) setClaim(c claim) {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	f.claim, f.broken = c, false
}

func (f *File) hasRangeLocks() bool {
	f.t.mu.Lock()
	defer f.t.mu.Unlock()
	for owner := range f.holders {
		if !owner.Flock {
			return true
		}
	}
	return false
}
