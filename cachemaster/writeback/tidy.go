package writeback

import (
	"cmp"
	"context"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/wait"
	"millrace/ufs"
)

// The keys that are not pending: their checks and timers, and their eviction from a tree that has to go.

// evictAfter is for how long a tree that has to go keeps a key, so that its writer can go on.
const evictAfter = 10 * time.Second

// Check looks a key up in the under-store, and has the tree follow what it finds.
func (u *Uploader) Check(ctx context.Context, m fsm.Mount, key string) error {
	v, err := u.volume(m.ID)
	if err != nil {
		return err
	}
	return v.check(ctx, key)
}

// Suspect is Check in the background, unless too many keys wait for that.
func (u *Uploader) Suspect(m fsm.Mount, key string) {
	if v, err := u.volume(m.ID); err == nil {
		select {
		case v.suspects <- key:
		default:
		}
	}
}

func (v *volume) check(ctx context.Context, name string) error {
	var k *tree.Key
	var exists bool
	m, step := v.Trees.Mount(v.id), &api.TreeKeyStep{Kind: api.TreeKeyStep_KIND_CHECKED, Key: []byte(name)}
	err := v.Trees.Read(func(t *tree.Tx) error {
		k, step.Last = t.Key(v.id, name), t.Counter()
		exists = t.InodeOf(k).Exists()
		return nil
	})
	watched := mayFindOwn(k)
	if err != nil || m.Back == nil || !watched && (!exists || k.IsPending()) {
		return err
	}
	found, err := v.Stores.Look(ctx, m, k.Path(), watched && !k.IsDir())
	v.mu.Lock()
	paused := v.isPaused(name)
	if v.mu.Unlock(); err != nil || paused {
		return err
	}
	step.Object, step.Maker = &api.StoredObject{Tag: found.GetTag(), Size: found.GetSize()}, makerOf(m, found)
	switch {
	case !exists && k.IsDir() && string(found.GetTag()) == ufs.DirVersion: // it bears no ID, and is deleted only if it is empty
		step.Maker = k.GetUnanswered()[0]
	case k.IsOwn(found.GetTag(), step.GetMaker()):
	case !exists || string(found.GetTag()) == k.Version():
		return nil
	default:
		if stays, err := v.mustStay(ctx, k, step); stays || err != nil {
			return err
		}
	}
	_, err = v.step(ctx, step)
	return err
}

// mayFindOwn reports whether a check can tell that an unanswered attempt has arrived. A directory
// that may exist anyway tells nothing while its change is pending: the attempt may still be on its way.
func mayFindOwn(k *tree.Key) bool {
	return len(k.GetUnanswered()) > 0 && !(k.IsDir() && k.IsPending() && len(k.GetTag()) > 0)
}

// mustStay reports whether a key stays in the tree for now, though a check has found something else there.
func (v *volume) mustStay(ctx context.Context, k *tree.Key, check *api.TreeKeyStep) (stays bool, err error) {
	stays, err = v.isOwnObstacle(ctx, k, check.GetObject())
	if stays || err != nil || !k.IsDir() || string(check.GetObject().GetTag()) == ufs.Absent {
		return stays, err
	}
	err = v.Trees.Read(func(t *tree.Tx) error { // in an object store, a file only hides the directory of its name
		stays = slices.ContainsFunc(t.DroppedWith(k, check.GetLast()), func(name string) bool { return t.BacksPendingLink(t.Key(v.id, name)) })
		return nil
	})
	return stays, err
}

// isOwnObstacle reports whether what was found in the way of a key was left by an unanswered attempt for
// another one. Its delete is pending then, or done.
func (v *volume) isOwnObstacle(ctx context.Context, k *tree.Key, found *api.StoredObject) (own bool, err error) {
	if tag := string(found.GetTag()); tag == ufs.Absent || !k.IsDir() && tag != ufs.DirVersion {
		return false, nil
	}
	if !k.IsDir() && !k.IsPending() && k.GetSize() > 0 {
		return false, nil // the file is gone: a directory of its name hides only an empty one
	}
	var watched []*tree.Key
	err = v.Trees.Read(func(t *tree.Tx) error {
		watched = watchedAround(t, k)
		return nil
	})
	for i := 0; i < len(watched) && err == nil; i++ {
		err = v.check(ctx, watched[i].Name)
	}
	if err != nil {
		return false, err
	}
	err = v.Trees.Read(func(t *tree.Tx) error {
		own = len(obstacles(t, k, t.InodeOf(k))) > 0 ||
			slices.ContainsFunc(watched, func(was *tree.Key) bool { return t.Key(v.id, was.Name).GetLast() > was.GetLast() })
		return nil
	})
	return own, err
}

// tidy manages the keys that are not pending until ctx ends.
func (v *volume) tidy(ctx context.Context) {
	for failing := false; wait.For(ctx, time.Second) == nil; {
		var err error
		for i := len(v.suspects); i > 0 && err == nil; i-- {
			err = v.check(ctx, <-v.suspects)
		}
		if m := v.Trees.Mount(v.id); m.Back == nil || m.Options[ufs.OptionWrite] != ufs.WriteBack {
			err = v.evictAll(ctx, m)
		} else if timers := cmp.Or(v.release(ctx), v.runTimers(ctx)); timers != nil {
			err = timers
		}
		if err != nil && !failing && ctx.Err() == nil {
			v.Log.DebugContext(ctx, "keys that were uploaded are not tidied; retrying", "error", err)
		}
		failing = err != nil
	}
}

// runTimers takes the steps that are due. A watched key is checked first, so it waits during an outage.
func (v *volume) runTimers(ctx context.Context) (away error) {
	for after, more := "", true; more; {
		var due []*tree.Key
		var steps []*api.TreeKeyStep
		err := v.Trees.Read(func(t *tree.Tx) error {
			for k := range t.Queued(v.id, tree.Timers, after) {
				if len(due) == pageKeys || time.Now().Before(at(k.GetDueNs())) {
					break
				}
				n := t.InodeOf(k)
				step := &api.TreeKeyStep{Kind: api.TreeKeyStep_KIND_TIDY, Key: []byte(k.Name), InUse: n.Exists() && v.Trees.InUse(n)}
				due, steps, after = append(due, k), append(steps, step), k.Position()
			}
			return nil
		})
		var ready []*api.TreeKeyStep
		for i, k := range due {
			watched := len(k.GetUnanswered()) > 0
			if watched && away == nil {
				away = v.check(ctx, k.Name)
			}
			if !watched || away == nil {
				ready = append(ready, steps[i])
			}
		}
		if more = len(due) == pageKeys; err == nil && len(ready) > 0 {
			_, err = v.step(ctx, ready...)
		}
		if err != nil {
			return err
		}
	}
	return away
}

// evictAll empties the tree of an under-store that has write=back no more, or is unbound, as far as
// nobody uses it. Then it has the tree removed.
func (v *volume) evictAll(ctx context.Context, m fsm.Mount) error {
	empty := true
	for from, more := "", true; more; {
		var idle []*tree.Key
		seen := 0
		err := v.Trees.Read(func(t *tree.Tx) error {
			for k := range t.Keys(v.id, "", from) {
				n := t.InodeOf(k)
				if !k.IsPending() && !t.HasChildren(n) && (m.Back == nil || time.Since(at(k.GetSettledNs())) >= evictAfter && !(n.Exists() && v.Trees.InUse(n))) {
					idle = append(idle, k)
				}
				if from, empty, seen = k.Name+"\x00", false, seen+1; seen == pageKeys {
					break
				}
			}
			return nil
		})
		if more = seen == pageKeys; err == nil && len(idle) > 0 {
			_, err = v.step(ctx, stepsOf(api.TreeKeyStep_KIND_EVICT, idle)...)
		}
		if err != nil {
			return err
		}
	}
	if empty && m.Back != nil {
		return v.Trees.Uncover(ctx, m)
	}
	return nil
}
