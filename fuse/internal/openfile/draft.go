package openfile

import (
	"context"
	"errors"
	"maps"
	"sync"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/ledger"
)

// Authors that are no lock owner.
const (
	// Anybody changed the file by a request that does not tell who: each FLUSH commits.
	Anybody uint64 = iota
	// Nobody is the author of the empty file with which an open begins.
	Nobody
)

// maxAuthors bounds the lock owners that a draft tells apart. Beyond it, each close commits.
const maxAuthors = 1024

// Draft is the one writer that all descriptors of a node share. It knows whose changes are not committed,
// and so whose close has to commit. It is safe for concurrent use.
type Draft struct {
	*client.Writer

	mu        sync.Mutex
	changes   uint64            // counts those of the bytes
	committed uint64            // how many of them are
	authors   map[uint64]uint64 // the last change of each lock owner, unless it is committed
	ledger    *ledger.Ledger
	record    ledger.Slot
}

// NewDraft returns a draft without changes.
func NewDraft(w *client.Writer) *Draft { return &Draft{Writer: w, authors: make(map[uint64]uint64)} }

// ForUser returns the context of a writer that counts towards a user's share of open files.
func ForUser(ctx context.Context, uid uint32) context.Context {
	return fairshare.WithUser(ctx, fairshare.UID(int(uid)))
}

// Changed counts a change of the bytes.
func (d *Draft) Changed(author uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ledger.Erase(&d.record)
	if d.changes++; len(d.authors) >= maxAuthors {
		author = Anybody
	}
	if author != Nobody {
		d.authors[author] = d.changes
	}
}

// Committed notes that so many of the changes are, and reports whether that is all of them.
func (d *Draft) Committed(changes uint64) (all bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.committed = changes
	maps.DeleteFunc(d.authors, func(_, last uint64) bool { return last <= changes })
	return changes == d.changes
}

// Progress returns the number of changes, and whether some are not committed.
func (d *Draft) Progress() (changes uint64, dirty bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changes, d.changes > d.committed
}

// Owes reports whether a lock owner has written what is not committed, and whether all
// that is not is the empty file of an open.
func (d *Draft) Owes(owner uint64) (written, onlyEmptied bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.authors[owner] > 0 || d.authors[Anybody] > 0, d.changes > d.committed && len(d.authors) == 0
}

// CommitTimedOut is what Ops.CommitToUnlock returns for a commit that may still succeed.
const CommitTimedOut = gofuse.Status(syscall.ETIMEDOUT)

// Incomplete returns the error for the commit of a rewrite whose last write has failed.
func Incomplete(why error) error {
	kind := errs.Unknown
	if errors.Is(why, errs.NoSpace) {
		kind = errs.NoSpace
	}
	return errs.Errorf(kind, "a write has failed, so the file keeps its old bytes")
}
