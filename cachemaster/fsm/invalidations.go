package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
	"millrace/internal/errs"
)

// Bounds of one invalidation. The bytes are those of its paths, which fit into a command
// however they are escaped.
const (
	MaxNoticePaths = 10_000
	MaxNoticeBytes = 640 << 10
)

// Bounds of the log. The oldest invalidations are dropped first.
const (
	maxInvalidations     = 1024
	maxInvalidationBytes = 4 << 20
)

const tableInvalidations = "notices" // log index, 16 hexadecimal digits -> Notice

// PostNotice appends an invalidation to the log. It names paths to look up again, never their
// content, so a duplicate or a late one does no harm.
type PostNotice struct {
	Paths []Path `json:"paths,omitempty"` // single names
	Trees []Path `json:"trees,omitempty"` // names with all that is below them
	// Written says that the leader knew of the changes before the invalidation: the cluster
	// made them, or a listing showed them.
	Written bool `json:"written,omitempty"`
}

// Notice is one entry of the log of invalidations.
type Notice struct {
	PostNotice

	Index    uint64 `json:"index"`    // of the command that posted it
	Previous uint64 `json:"previous"` // Index of the previous invalidation; 0 for the first
}

// Notices is the log of invalidations.
type Notices struct {
	Log   []Notice `json:"log"`   // the oldest first
	Bytes int      `json:"bytes"` // of all paths in it
}

// Last returns the index of the latest invalidation; 0 if there never was one.
func (n Notices) Last() uint64 {
	if len(n.Log) == 0 {
		return 0
	}
	return n.Log[len(n.Log)-1].Index
}

// Since returns what changed after an index, up to Last. That is the tree "/" if
// the log does not reach back so far.
func (n Notices) Since(index uint64) (paths, trees []string) { return n.since(index, true) }

// ForeignSince is Since without the invalidations that are Written.
func (n Notices) ForeignSince(index uint64) (paths, trees []string) { return n.since(index, false) }

func (n Notices) since(index uint64, written bool) (paths, trees []string) {
	later := n.Log[sort.Search(len(n.Log), func(i int) bool { return n.Log[i].Index > index }):]
	if len(later) > 0 && later[0].Previous > index {
		return nil, []string{"/"}
	}
	for _, entry := range later {
		if entry.Written && !written {
			continue
		}
		for _, p := range entry.Paths {
			paths = append(paths, string(p))
		}
		for _, p := range entry.Trees {
			trees = append(trees, string(p))
		}
	}
	return paths, trees
}

// Fits reports whether the invalidation is within its bounds.
func (c *PostNotice) Fits() bool {
	return len(c.Paths) <= MaxNoticePaths && c.bytes() <= MaxNoticeBytes
}

func (c *PostNotice) bytes() (n int) {
	for _, p := range slices.Concat(c.Paths, c.Trees) {
		n += len(p)
	}
	return n
}

func invalidationKey(index uint64) string { return fmt.Sprintf("%016x", index) }

// invalidationTable is the log of invalidations.
type invalidationTable struct{}

func (invalidationTable) changes(c *Command) []change {
	return on(c.PostNotice, postInvalidation)
}

func (invalidationTable) load(tx *bbolt.Tx, s *State) error {
	return each(tx, tableInvalidations, func(n Notice) {
		s.Notices.Log = append(s.Notices.Log, n)
		s.Notices.Bytes += n.bytes()
	})
}

// postInvalidation changes the state alone. The file follows with its next transaction.
func postInvalidation(s *State, _ writer, index uint64, c *PostNotice) Result {
	const op = "post invalidation"
	if !c.Fits() {
		return Result{Err: errs.E(errs.Internal, op, "", fmt.Errorf("%d paths of %d bytes are too many", len(c.Paths), c.bytes()))}
	}
	entry := Notice{PostNotice: *c, Index: index, Previous: s.Notices.Last()}
	log, bytes := s.Notices.Log, s.Notices.Bytes+c.bytes()
	for len(log) >= maxInvalidations || bytes > maxInvalidationBytes {
		log, bytes = log[1:], bytes-log[0].bytes()
	}
	s.Notices = Notices{Log: append(slices.Clip(log), entry), Bytes: bytes}
	return Result{Index: index}
}

// invalidationEntry begins the log entry of a PostNotice without an idempotency key.
const invalidationEntry = `{"v":1,"post_notice":`

func isInvalidation(l *raft.Log) bool {
	return l.Type == raft.LogCommand && bytes.HasPrefix(l.Data, []byte(invalidationEntry))
}

// store brings the table up to the log.
func (n Notices) store(w *txWriter) {
	stored, missing := records.Open(w.tx, tableInvalidations), len(n.Log)
	for missing > 0 && stored.Get([]byte(invalidationKey(n.Log[missing-1].Index))) == nil {
		missing--
	}
	if w.err = cmp.Or(w.err, stored.Err()); missing == len(n.Log) {
		return
	}
	w.change(tableInvalidations, func(t *records.Table) {
		oldest := invalidationKey(n.Log[0].Index)
		for key, _ := t.First(); key != nil && string(key) < oldest; key, _ = t.First() {
			t.Delete(key)
		}
	})
	for _, entry := range n.Log[missing:] {
		w.put(tableInvalidations, invalidationKey(entry.Index), entry)
	}
}
