package namespace

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Which under-stores have an attribute index, and when that is looked up again.

const (
	// indexPause is the least time between two lookups of an index, unless it was invalidated.
	indexPause = time.Second
	// indexLag is for how long after its upload an object may lack its line.
	indexLag = 30 * time.Second
	// describeAhead bounds the objects of a list whose metadata is read at a time.
	describeAhead = 64

	warnUnread = "an attribute index cannot be read"
)

// mountIndex is the index of one mount.
type mountIndex struct {
	*attrindex.Index

	seen atomic.Pointer[lookupKey] // the invalidations at its last lookup

	// These are of the search for indexes; see discover.go.
	searched *lru.Cache[string, search]
	news     atomic.Uint64 // counts the searches that have found one; at least 1 once a marked link was seen

	plain *lru.Cache[string, string] // the tags of objects whose metadata says that they are no links, by their paths
}

// Index returns the attribute index of a mount; nil if it uses none.
func (n *Namespace) Index(m fsm.Mount) *attrindex.Index {
	if x := n.indexOf(m); x != nil {
		return x.Index
	}
	return nil
}

// indexOf returns nil unless the mount is known to have an index.
func (n *Namespace) indexOf(m fsm.Mount) *mountIndex {
	if x := n.possibleIndex(m); x != nil && x.isUsed(m) {
		return x
	}
	return nil
}

func wantsIndex(m fsm.Mount) bool {
	return m.Options[ufs.OptionIndex] != "" || m.Indexed || m.Back != nil && !IsFileSystem(m)
}

// isUsed is true for a copy of the mount from before the discovery, too.
func (x *mountIndex) isUsed(m fsm.Mount) bool { return wantsIndex(m) || x.news.Load() > 0 }

// possibleIndex returns nil if the mount cannot have an index.
func (n *Namespace) possibleIndex(m fsm.Mount) *mountIndex {
	if m.Options[ufs.OptionIndex] == ufs.IndexOff || !wantsIndex(m) && !ufskind.Of(m.URI).Bucket {
		return nil
	}
	n.indexMu.Lock()
	defer n.indexMu.Unlock()
	if n.indexes[m.ID] == nil {
		searched, _ := lru.New[string, search](maxSearched) // the size is positive
		plain, _ := lru.New[string, string](maxSearched)
		n.indexes[m.ID] = &mountIndex{Index: attrindex.New(n.opener(m.ID, n.stores.Use)), searched: searched, plain: plain}
	}
	return n.indexes[m.ID]
}

// opener opens a store by the options that a mount has at that time.
func (n *Namespace) opener(id uint64, use func(context.Context, fsm.Mount) (ufs.Store, func(), error)) attrindex.Opener {
	return func(ctx context.Context) (ufs.Store, func(), error) {
		if m, bound := n.state().MountByID(id); bound {
			return use(ctx, m)
		}
		return nil, nil, errs.Errorf(errs.Stale, "the under-store is not bound any more")
	}
}

func (n *Namespace) retainIndexes(st *fsm.State) {
	n.indexMu.Lock()
	defer n.indexMu.Unlock()
	maps.DeleteFunc(n.indexes, func(id uint64, _ *mountIndex) bool {
		_, bound := st.MountByID(id)
		return !bound
	})
}

// refreshIndex has an index as fresh as other answers about its mount, or with soon a second old. An index
// that was read before is used on if the under-store does not answer.
func (n *Namespace) refreshIndex(ctx context.Context, index uint64, m fsm.Mount, x *mountIndex, soon bool) error {
	if !x.isUsed(m) {
		return nil
	}
	checked, _ := x.State()
	key, age := n.lookupKey(index, m, attrindex.Name), time.Since(checked)
	if seen := x.seen.Load(); seen != nil && *seen == key && (age < indexPause || !soon && (m.Freshness == fsm.FreshNever || age < n.Lifetime(m))) || n.isAway(m) {
		return nil
	}
	waiting := ctx
	if !checked.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, outageTimeout)
		defer cancel()
	}
	failure, err := n.indexReads.do(waiting, key, n.cfg.UFSTimeout.Std(), func(ctx context.Context) error {
		changed, err := x.Refresh(ctx)
		switch {
		case attrindex.IsLasting(err):
			n.stores.log.WarnContext(ctx, warnUnread, "path", string(m.Path), "error", err)
		case err != nil:
			return err
		case !checked.IsZero():
			n.linesChanged(m, changed)
		}
		x.seen.Store(&key)
		return nil
	})
	if err = cmp.Or(err, failure); err == nil || ctx.Err() != nil {
		return ctx.Err()
	} else if checked.IsZero() && m.Back == nil {
		return &UFSError{Err: err}
	}
	n.beginOutage(ctx, m)
	return nil
}

// linesChanged tells clients of the paths in a mount whose lines others have changed.
func (n *Namespace) linesChanged(m fsm.Mount, changed []string) {
	for i, p := range changed {
		changed[i] = Absolute(string(m.Path), p)
	}
	if len(changed) > 0 {
		n.changed(changed)
	}
}
