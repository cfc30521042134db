package writeback

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// After a restore, a pending key may have been uploaded and replaced since the backup. So each leader of a suspended
// volume compares those keys with the under-store, which wins, before it shows what the tree has of them.

// maxComparisons bounds the lookups that run at a time.
const maxComparisons = 32

// CheckCompared fails while a tree may hide newer objects.
func (u *Uploader) CheckCompared(t *tree.Tx, m fsm.Mount) error {
	if record := t.Volume(m.ID); !record.GetSuspended() || record.GetPendingKeys() == 0 {
		return nil
	}
	v, err := u.volume(m.ID)
	if err != nil {
		return err
	}
	if cause := v.uncompared.Load(); cause != nil {
		return errs.Errorf(errs.Unavailable, "the masters were restored, and the pending changes in %s are not compared with the under-store yet: %s", m.Path, *cause).
			WithHint("try again when that is done; `millrace pending` lists them")
	}
	return nil
}

// compareRestored tries until the comparison is complete or ctx ends.
func (v *volume) compareRestored(ctx context.Context) {
	for {
		err := v.compareAll(ctx)
		if err == nil {
			v.uncompared.Store(nil)
			return
		}
		v.uncompared.Store(new(err.Error()))
		if wait.For(ctx, time.Second) != nil {
			return
		}
	}
}

func (v *volume) compareAll(ctx context.Context) error {
	for from, seen := "", pageKeys; seen == pageKeys; {
		var doubtful []*tree.Key
		var counter uint64
		seen = 0
		err := v.Trees.Read(func(t *tree.Tx) error {
			if counter = t.Counter(); !t.Volume(v.id).GetSuspended() {
				return nil
			}
			for k := range t.Keys(v.id, "", from) {
				if k.IsDir() && len(k.GetTag()) == 0 || !k.IsDir() && k.IsPending() {
					doubtful = append(doubtful, k)
				}
				if from, seen = k.Name+"\x00", seen+1; seen == pageKeys {
					break
				}
			}
			return nil
		})
		if err == nil {
			err = v.compare(ctx, doubtful, counter)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// compare records the keys for which the under-store has another version than the recorded one.
func (v *volume) compare(ctx context.Context, keys []*tree.Key, counter uint64) error {
	m, steps := v.Trees.Mount(v.id), make([]*api.TreeKeyStep, len(keys))
	looks, looking := errgroup.WithContext(ctx)
	looks.SetLimit(maxComparisons)
	for i, k := range keys {
		looks.Go(func() error {
			found, err := v.Stores.Look(looking, m, k.Path(), !k.IsDir())
			if err != nil {
				return fmt.Errorf("look up %s: %w", k.Path(), err)
			}
			isDir := string(found.GetTag()) == ufs.DirVersion
			if !bytes.Equal(found.GetTag(), k.GetTag()) && isDir == k.IsDir() {
				object := &api.StoredObject{Tag: found.GetTag(), Size: found.GetSize()}
				steps[i] = &api.TreeKeyStep{Kind: api.TreeKeyStep_KIND_COMPARED, Key: []byte(k.Name), Last: counter, Object: object, Maker: makerOf(m, found)}
			}
			return nil
		})
	}
	err := looks.Wait()
	if steps = slices.DeleteFunc(steps, func(s *api.TreeKeyStep) bool { return s == nil }); err == nil && len(steps) > 0 {
		_, err = v.step(ctx, steps...)
	}
	return err
}
