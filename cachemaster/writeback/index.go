package writeback

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/tree"
	"millrace/internal/attr"
)

// The attribute index of a bucket follows the uploads. Its changes are saved in batches, and those that a
// leader has not saved, the next one finds in the tree.

// indexing is how far the index of a volume is.
type indexing struct {
	wake    chan struct{}
	savedNs atomic.Int64 // it has the changes up to this time, or refuses them; 0 before the tree was scanned
	// failure says why the last save failed, if flushes wait for the next one.
	failure atomic.Pointer[string]

	// These are the scheduler's: the last round whose deletes have waited for it, and since when.
	cut   uint64
	since time.Time
}

func (i *indexing) has(x *attrindex.Index, upTo time.Time) bool {
	saved := i.savedNs.Load()
	return x == nil || saved >= upTo.UnixNano() || saved != 0 && !x.Unsaved()
}

// awaitsIndex is for a round whose files have arrived. Its deletes wait until other clusters would see its links.
func (v *volume) awaitsIndex(b *batch) bool {
	if i := &v.indexing; !slices.ContainsFunc(first(b.Queued(v.id, tree.Barriers, ""), 1), b.has) {
		return false
	} else if i.cut != b.cut {
		i.cut, i.since = b.cut, time.Now()
		await.Poke(i.wake)
	}
	return !v.indexing.has(b.index, v.indexing.since)
}

func (u *Uploader) indexOf(m fsm.Mount) *attrindex.Index {
	if u.Index == nil || m.Back == nil {
		return nil
	}
	return u.Index(m)
}

// lineOf describes n, which is the target of k. What is plain or removed has no type, and so loses its line.
func lineOf(t *tree.Tx, m fsm.Mount, k *tree.Key, n tree.Inode) *manifest.Line {
	if !n.Exists() || n.GetPlain() {
		return &manifest.Line{Path: fsm.Path(k.Name), ChangedNs: k.GetChangedNs()}
	}
	_, xattrs := t.TargetState(k, n)
	l := manifest.NewLine(k.Name, n.Type(), string(n.GetTarget()), wire.ToChange(attrOf(m, n, xattrs)))
	if l.MTime, l.ChangedNs = new(n.GetMtimeNs()), k.GetChangedNs(); !k.IsDir() {
		l.Tag = string(k.GetTag())
	}
	if n.Trust() == attr.Inert {
		l.Origin = fsm.Path(attr.InertOrigin)
	}
	return l
}

// noteStored enters what an attempt has made, before the tree knows.
func (a *attempt) noteStored(object *api.StoredObject) {
	if x := a.indexOf(a.mount); x != nil {
		if !a.picked.IsDir() {
			a.line.Tag = string(object.GetTag())
		}
		x.Set(a.line)
	}
}

// Retimed is told of a directory whose time was set, which needs no upload.
func (u *Uploader) Retimed(m fsm.Mount, dir uint64) {
	x := u.indexOf(m)
	_ = u.Trees.Read(func(t *tree.Tx) error { // damage stops the master
		if n, _ := t.Inode(dir); x != nil && n.GetLinks() > 0 && n.GetParent() != 0 {
			if k := t.Key(m.ID, t.Path(n.GetParent(), string(n.GetName()))+"/"); len(k.GetTag()) > 0 || k.GetAttempt() != 0 {
				x.Set(lineOf(t, m, k, n))
			}
		}
		return nil
	})
}

// keepIndex saves the index until ctx ends.
func (v *volume) keepIndex(ctx context.Context) {
	for rest, failing := time.Duration(0), false; ctx.Err() == nil; {
		select {
		case <-v.indexing.wake:
		case <-time.After(rest):
		case <-ctx.Done():
		}
		began := time.Now()
		err := v.saveIndex(ctx)
		rest = max(attrindex.SaveRest*time.Since(began), time.Second)
		var failure *string
		if attrindex.IsLasting(err) {
			rest = retryRefused
		} else if err != nil {
			rest, failure = probePause, new(reason(err))
		}
		v.indexing.failure.Store(failure)
		if err != nil && !failing && ctx.Err() == nil {
			v.Log.WarnContext(ctx, "other clusters will not see the newest links, modes and times; retrying", "path", string(v.Trees.Mount(v.id).Path), "error", err)
		}
		failing = err != nil
	}
}

func (v *volume) saveIndex(ctx context.Context) (err error) {
	m, began := v.Trees.Mount(v.id), time.Now()
	x := v.indexOf(m)
	if x == nil {
		v.indexing.savedNs.Store(0)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, attrindex.SaveTimeout)
	defer cancel()
	if v.AwaitHistory != nil {
		err = v.AwaitHistory(ctx)
	}
	if err == nil && v.indexing.savedNs.Load() == 0 {
		err = v.scanForIndex(ctx, m, x)
	}
	if err == nil {
		err = x.Save(ctx)
	}
	if err == nil || attrindex.IsLasting(err) {
		v.indexing.savedNs.Store(began.UnixNano())
		v.ended.Notify()
		await.Poke(v.wake)
	}
	return err
}

// scanForIndex enters the keys that this cluster has changed, and that are not pending.
func (v *volume) scanForIndex(ctx context.Context, m fsm.Mount, x *attrindex.Index) (err error) {
	for from, more := "", true; more && err == nil; {
		err = v.Trees.Read(func(t *tree.Tx) error {
			page := first(t.Keys(v.id, "", from), pageKeys)
			for _, k := range page {
				if from = k.Name + "\x00"; !k.IsPending() && !k.GetEvicted() && k.GetChangedNs() != 0 && !t.Volume(v.id).GetSuspended() {
					x.Set(lineOf(t, m, k, t.InodeOf(k)))
				}
			}
			more = len(page) == pageKeys
			return ctx.Err()
		})
		if checked, _ := x.State(); more && err == nil && checked.IsZero() { // until then it remembers every removal
			if _, err = x.Refresh(ctx); attrindex.IsLasting(err) { // the save fails for it too, and has all lines for the next one
				err = nil
			}
		}
	}
	return err
}

// awaitIndex reports whether the index has the changes up to a time. It waits a moment for that.
func (v *volume) awaitIndex(ctx context.Context, m fsm.Mount, upTo time.Time) bool {
	x, poll := v.indexOf(m), time.After(flushPoll)
	for poked := false; ; poked = true {
		ended := v.ended.Next()
		if v.indexing.has(x, upTo) {
			return true
		} else if !poked {
			await.Poke(v.indexing.wake)
		}
		select {
		case <-ended:
		case <-poll:
			return false
		case <-ctx.Done():
			return false
		}
	}
}
