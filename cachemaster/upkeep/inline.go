package upkeep

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

// The masters keep the bytes of small commits only until a worker has moved them into a segment.

const (
	// inlineEvery is how often they are moved.
	inlineEvery = 500 * time.Millisecond
	// maxInlineMoved bounds the segments of one order, and so the time for which its commit holds up others.
	maxInlineMoved = 128
	// inlineTimeout bounds an order, so that one worker does not hold up the next round for long.
	inlineTimeout = 5 * time.Second
	// maxInlineOrders bounds those that are under way.
	maxInlineOrders = 16
	// inlineHighWater is the number of segments above which workers are told to make no more, before commits are refused.
	inlineHighWater = tree.MaxInlineSegments * 3 / 4
)

// stuck has the volumes whose inline bytes the last round could not move, and why.
type stuck map[uint64]error

func (k *Keeper) stuckError(volume uint64) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stuck[volume]
}

// InlineVolumes returns those in which a worker may commit bytes inline: a majority of the masters is at least
// as many as a quorum of copies, and the bytes could be written to those now. Its disk is as it has just said.
func (k *Keeper) InlineVolumes(t *tree.Tx, worker string, disk *api.DiskReport) (ids []uint64) {
	v := k.current()
	m := v.members[worker]
	if m.disk = disk; disk.GetEpoch() == 0 || !takesCopies(m) || t.CountInline() > inlineHighWater {
		return nil
	}
	domains := v.domains(takesCopies)
	for _, volume := range v.Volumes {
		if ufs.Quorum(volume.Copies) <= min(v.InlineQuorum, domains) && k.stuckError(volume.ID) == nil {
			ids = append(ids, volume.ID)
		}
	}
	return ids
}

// inlineCopies returns as how many copies the inline bytes of a volume count: as all, unless they are stuck.
func (k *Keeper) inlineCopies(v *view, volume uint64) int {
	if k.stuckError(volume) == nil {
		return v.copies(volume)
	}
	return min(v.copies(volume), max(v.InlineQuorum, 1))
}

// MoveInline has the workers move all bytes that are inline now, and notes which are stuck.
func (k *Keeper) MoveInline(ctx context.Context) {
	v := k.current()
	var all map[tree.InlineOrigin][]uint64
	if len(v.Volumes) == 0 || k.Trees(func(t *tree.Tx) error { all = t.InlineSegments(); return nil }) != nil {
		return // a master whose trees fail stops
	}
	var orders errgroup.Group
	orders.SetLimit(maxInlineOrders)
	failed := make(stuck)
	for from, ids := range all {
		orders.Go(func() error {
			if err := k.moveInlineFrom(ctx, v, from, ids); err != nil {
				k.mu.Lock()
				defer k.mu.Unlock()
				failed[from.Volume] = err
			}
			return nil
		})
	}
	if _ = orders.Wait(); ctx.Err() != nil {
		return
	}
	k.mu.Lock()
	before := k.stuck
	k.stuck = failed
	k.mu.Unlock()
	for id, err := range failed {
		if before[id] == nil {
			k.Log.WarnContext(ctx, "small writes stay on the masters, since the workers do not take them; retrying", "path", v.volume(id).Path, "error", err)
		}
	}
}

// moveInlineFrom asks the writer first, so that its host has a copy, and then another worker.
func (k *Keeper) moveInlineFrom(ctx context.Context, v *view, from tree.InlineOrigin, ids []uint64) (err error) {
	if volume := v.volume(from.Volume); volume.ID == 0 {
		return nil // it is being removed
	} else if have, need := v.domains(takesCopies), ufs.Quorum(volume.Copies); have < need {
		return errs.Errorf(errs.Unavailable, "%d failure domains take copies, and inline bytes need %d", have, need)
	}
	if m := v.members[from.Worker]; takesCopies(m) {
		if err = k.moveInline(ctx, m.Worker, from.Volume, ids); err == nil {
			return nil
		}
	}
	if m, ok := v.choose(nil, func(m member) bool { return m.ID != from.Worker && takesCopies(m) }, nil); ok {
		return k.moveInline(ctx, m.Worker, from.Volume, ids)
	}
	return err
}

func (k *Keeper) moveInline(ctx context.Context, by Worker, volume uint64, ids []uint64) error {
	client, err := k.Dial(by)
	if err != nil {
		return err
	}
	for some := range slices.Chunk(ids, maxInlineMoved) {
		r := &api.CompactRequest{Worker: by.ID, Volume: volume}
		err := k.Trees(func(t *tree.Tx) error {
			for _, id := range some {
				for content, span := range t.SpansIn(id, 0, 0) {
					r.Extents = append(r.Extents, &api.ContentExtent{Content: content, Extent: wire.FromSpan(span)})
				}
				r.Inline = append(r.Inline, &api.SegmentPlaces{Segment: id, Inline: t.Segment(id).GetInline()})
			}
			return nil
		})
		if err != nil {
			return err
		} else if len(r.GetExtents()) == 0 {
			continue
		}
		within, cancel := context.WithTimeout(ctx, inlineTimeout)
		_, err = client.Compact(within, r)
		if cancel(); err != nil {
			return errs.Wrap(err, "move inline bytes to worker", by.ID)
		}
	}
	return nil
}
