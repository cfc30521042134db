package namespace

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Which under-stores have an attribute index, and when that is looked up again.

const (
	// indexPause is the least time between two lookups of an index, unless it was invalidated.
	indexPause = time.Second
	// indexLag is for how long after its upload an object may lack its line.
	indexLag = 30 * time.Second
)

// mountIndex is the index of one mount.
type mountIndex struct {
	*attrindex.Index

	seen atomic.Pointer[lookupKey] // the invalidations at its last lookup
}

// Index returns the attribute index of a mount; nil if it uses none.
func (n *Namespace) Index(m fsm.Mount) *attrindex.Index {
	if x := n.indexOf(m); x != nil {
		return x.Index
	}
	return nil
}

func (n *Namespace) indexOf(m fsm.Mount) *mountIndex {
	option := m.Options[ufs.OptionIndex]
	if option == ufs.IndexOff || option == "" && !m.Indexed && (m.Back == nil || IsFileSystem(m)) {
		return nil
	}
	n.indexMu.Lock()
	defer n.indexMu.Unlock()
	if id := m.ID; n.indexes[id] == nil {
		n.indexes[id] = &mountIndex{Index: attrindex.New(func(ctx context.Context) (ufs.Store, func(), error) {
			if m, bound := n.state().MountByID(id); bound {
				return n.stores.Use(ctx, m)
			}
			return nil, nil, errs.Errorf(errs.Stale, "the under-store is not bound any more")
		})}
	}
	return n.indexes[m.ID]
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
			n.stores.log.WarnContext(ctx, "links, modes and times may not be shown", "path", string(m.Path), "error", err)
		case err != nil:
			return err
		case !checked.IsZero():
			for i, p := range changed {
				changed[i] = Absolute(string(m.Path), p)
			}
			if len(changed) > 0 {
				n.changed(changed)
			}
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

// Moved has the line of a name follow a rename or a removal that was written through. to is the zero
// value after a removal.
func (n *Namespace) Moved(ctx context.Context, from *File, to ufs.Info) {
	at, _ := n.PlaceOf(from.Path)
	x, key := n.Index(at.Mount), at.Path
	if x == nil || !from.Info.Attr.IsIndexed() {
		return
	} else if from.Info.Version() == ufs.DirVersion {
		key += "/"
	}
	old := x.Get(key)
	if x.Remove(key, time.Now().UnixNano()); old == nil || to.Type == 0 {
		return // a line without its object does no harm until the next save
	}
	l := manifest.NewLine(to.Key(), old.Kind(), string(old.Link), old.Attr())
	l.Tag, l.ChangedNs, l.Origin = to.Tag, time.Now().UnixNano(), old.Origin
	x.Set(l)
	if err := x.Save(ctx); err != nil { // the rename is made, and the next save tries again
		n.stores.log.WarnContext(ctx, "other clusters do not see the link or mode of a renamed file; run `millrace ufs import`", "path", from.Path, "error", err)
	}
}
