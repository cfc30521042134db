// Package attrindex owns the attribute index of a bucket: one object at its root with the links, modes,
// owners and times that listings do not tell. Write-back adds to it, and the namespace shows it. The leader
// has all of it in memory (index.go), and reads and writes it whole (store.go). An object's own metadata
// can stand in for its line (metadata.go). Bindings of other prefixes of the bucket have indexes of their
// own, which are read too (others.go). Under write-through, Raft has the lines that are not saved yet (log.go).
//
// Invariants:
//   - A line holds only for the object with its tag. But a private file stays private in every version.
//   - Of the lines that several indexes have for a name, the latest holds.
//   - An index that is known to exist never counts as empty because it cannot be read.
//   - No line has a set-ID bit, or makes a device.
//   - The object is replaced only in the version that was read, so several clusters can share it.
package attrindex

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidwall/btree"
	"golang.org/x/sync/semaphore"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Name is that of the object, at the root of its under-store.
const Name = ufs.IndexName

const (
	// maxBytes bounds the memory of an index, in which a line takes lineBytes beside its texts.
	maxBytes  = 1 << 30
	lineBytes = 256
)

// Index is safe for concurrent use. Its lines are never changed in place.
type Index struct {
	open Opener
	name string              // of the object, in the store that open returns
	only string              // the lines whose paths begin otherwise are not read
	io   *semaphore.Weighted // held while the object is read or written

	mu       sync.RWMutex
	lines    table                       // with the changes
	changes  map[fsm.Path]*manifest.Line // that are not saved; one without a type is a removal
	stored   ufs.Info                    // the object; the zero value if there is none
	checked  time.Time                   // when it was last looked up; zero before that
	unusable error                       // why that version cannot be read

	denied  atomic.Bool // the object exists, and the credentials may not read it
	refused atomic.Bool // the last save has failed, and retries do not mend that

	others others
}

// Opener returns the under-store, until release is called.
type Opener func(context.Context) (_ ufs.Store, release func(), _ error)

// New returns an index that is not read yet.
func New(open Opener) *Index {
	return &Index{open: open, name: Name, io: semaphore.NewWeighted(1), changes: make(map[fsm.Path]*manifest.Line)}
}

// Get returns the line of a key, which ends in a slash for a directory; nil if it has none.
func (x *Index) Get(key string) *manifest.Line {
	latest := x.own(key)
	for other, there := range x.others.covering(key) {
		if l := other.own(there); l != nil && (latest == nil || l.ChangedNs > latest.ChangedNs) {
			latest = l
		}
	}
	return latest
}

func (x *Index) own(key string) *manifest.Line {
	x.mu.RLock()
	defer x.mu.RUnlock()
	l, _ := x.lines.Get(fsm.Path(key))
	return l
}

// State says when the object was last looked up, and whether there are no lines.
func (x *Index) State() (checked time.Time, empty bool) {
	empty = x.others.isEmpty()
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.checked, x.lines.Len() == 0 && empty
}

// Unsaved reports whether Save has something to do.
func (x *Index) Unsaved() bool {
	return x.isChanged() || slices.ContainsFunc(x.others.all(), func(o *other) bool { return o.isChanged() })
}

// Refused reports whether the last save was refused, and a change at or below a path is not saved.
func (x *Index) Refused(dir string) bool {
	return x.refused.Load() && (x.isChangedAt("", dir) ||
		slices.ContainsFunc(x.others.all(), func(o *other) bool { return o.isChangedAt(o.Dir, dir) }))
}

// isChangedAt is isChanged for a part of the binding, in whose directory root the index is.
func (x *Index) isChangedAt(root, dir string) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for p := range x.changes {
		if strings.HasPrefix(ufs.Join(root, string(p))+"/", ufs.Join(dir, "")) {
			return true
		}
	}
	return false
}

// Unread says why an index that exists, and may have a line for a key, was not read. It is errs.Permission only if
// none is damaged.
func (x *Index) Unread(key string) error {
	why := x.whyUnread()
	for other := range x.others.covering(key) {
		if why == nil || errors.Is(why, errs.Permission) {
			why = cmp.Or(other.whyUnread(), why)
		}
	}
	return why
}

func (x *Index) whyUnread() error {
	if x.denied.Load() {
		return errs.Permission
	}
	x.mu.RLock()
	defer x.mu.RUnlock()
	return errs.Wrap(x.unusable, "read the attribute index", x.name)
}

func (x *Index) isChanged() bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return len(x.changes) > 0
}

// Set enters a line, which it takes over, unless its path has a later one.
func (x *Index) Set(l *manifest.Line) {
	maps.DeleteFunc(l.Xattrs, func(name fsm.Path, _ []byte) bool { return !ufs.IsUserXattr(string(name)) })
	if l.Type != "" && (l.Check() != nil || !admit(l)) {
		l.Type = ""
	}
	if l.Type == "" {
		l = x.others.remove(l)
	}
	x.set(l)
}

func (x *Index) set(l *manifest.Line) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.lines.apply(l) || x.checked.IsZero() && l.Type == "" {
		x.changes[l.Path] = l
	}
}

// admit takes from a line what would give rights, and reports whether the rest can be shown.
func admit(l *manifest.Line) bool {
	if l.Mode != nil {
		l.Mode = new(*l.Mode & (syscall.S_ISVTX | 0o777))
	}
	kind := l.Kind()
	return kind == syscall.S_IFREG || kind == syscall.S_IFDIR || kind == syscall.S_IFLNK && len(l.Link) <= attr.MaxLink && !strings.Contains(string(l.Link), "\x00")
}

// table is lines by their paths.
type table struct {
	btree.Map[fsm.Path, *manifest.Line]

	bytes int
}

// apply reports whether a line or a removal has changed the table.
func (t *table) apply(l *manifest.Line) bool {
	old, had := t.Get(l.Path)
	switch {
	case had && (old.ChangedNs > l.ChangedNs || reflect.DeepEqual(old, l)), !had && l.Type == "":
		return false
	case l.Type == "":
		t.Delete(l.Path)
	default:
		t.Set(l.Path, l)
	}
	t.bytes += bytesOf(l) - bytesOf(old)
	return true
}

func bytesOf(l *manifest.Line) (n int) {
	if l == nil || l.Type == "" {
		return 0
	}
	for name, value := range l.Xattrs {
		n += lineBytes/4 + len(name) + len(value)
	}
	return n + lineBytes + len(l.Path) + len(l.Link) + len(l.Origin) + len(l.Tag) + len(l.Group) + len(l.ACL) + len(l.DefaultACL)
}
