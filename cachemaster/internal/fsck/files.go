package fsck

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
)

// Bounds of what is said of one file.
const (
	maxRanges = 16
	maxNames  = 100
)

// namer finds the files whose segments lack copies.
type namer struct {
	*run

	down map[string]bool // workers that have not answered a read
	// disks are the replicas of some workers, and were listed after the counter was read.
	disks   map[string][]uint64
	counter uint64
}

// loss is a part of a file that cannot be read.
type loss struct {
	block.Extent

	kind    string
	workers []string // that are down, or else that should have it
}

func (r *run) nameFiles(ctx context.Context, tops []uint64) error {
	n := &namer{run: r, down: make(map[string]bool), disks: make(map[string][]uint64), counter: r.pager.Tx().Counter()}
	for id := range r.pager.Inodes(tops) {
		if file, _ := r.pager.Tx().Inode(id); file.GetLinks() > 0 && file.GetContent() != 0 {
			n.judge(ctx, file)
		}
	}
	return r.pager.Pause()
}

func (n *namer) judge(ctx context.Context, file tree.Inode) {
	var findings []*api.FsckFinding
	var worst upkeep.Standing
	var short int64 // bytes with too few copies
	for span := range n.pager.Spans(file.GetContent()) {
		standing := n.standing(span)
		if standing.Usable < standing.Wanted {
			if short += span.Length; worst.Wanted == 0 || standing.Usable < worst.Usable {
				worst = standing
			}
		}
		for _, l := range n.losses(ctx, file.GetContent(), span, standing) {
			findings = addLoss(findings, l)
		}
	}
	if len(findings) == 0 && short == 0 {
		return
	}
	now, _ := n.pager.Tx().Inode(file.ID)
	switch {
	case now.GetLinks() == 0 || now.GetContent() != file.GetContent():
	case len(findings) == 0:
		detail := fmt.Sprintf("%d of %d copies are usable", worst.Usable, worst.Wanted)
		if worst.Usable == 0 {
			detail = "it is intact, but shares a segment that has no good copy"
		} else if worst.EncodedLength > 0 {
			detail = fmt.Sprintf("%d of %d shards are usable", block.DataShards+worst.Usable-1, block.Shards)
		}
		n.found(1, &api.FsckFinding{Kind: degraded, Path: n.paths(now, 1)[0], Bytes: short, Detail: detail})
	default:
		n.reportByNames(now, findings)
	}
}

func (n *namer) reportByNames(file tree.Inode, findings []*api.FsckFinding) {
	causes := map[string]string{
		damaged:     "all copies are damaged or missing",
		unavailable: "its workers are down",
		suspect:     "all copies of its segment are damaged somewhere",
	}
	count := int64(1)
	for _, p := range n.paths(file, maxNames) {
		for _, f := range findings {
			n.found(count, &api.FsckFinding{
				Kind: f.GetKind(), Path: p, Detail: causes[f.GetKind()], Bytes: f.GetBytes(), Ranges: f.GetRanges(), Workers: f.GetWorkers(),
			})
		}
		count = 0
	}
}

// addLoss adds to the finding of the loss's kind. Losses come in the order of the file.
func addLoss(findings []*api.FsckFinding, l loss) []*api.FsckFinding {
	i := slices.IndexFunc(findings, func(f *api.FsckFinding) bool { return f.GetKind() == l.kind })
	if i < 0 {
		i, findings = len(findings), append(findings, &api.FsckFinding{Kind: l.kind})
	}
	f := findings[i]
	f.Bytes, f.Workers = f.GetBytes()+l.Length, slices.Compact(slices.Sorted(slices.Values(append(f.GetWorkers(), l.workers...))))
	if last := len(f.GetRanges()) - 1; last >= 0 && f.GetRanges()[last].GetOffset()+f.GetRanges()[last].GetLength() == l.Offset {
		f.Ranges[last].Length += l.Length
	} else if last+1 < maxRanges {
		f.Ranges = append(f.Ranges, &api.FsckRange{Offset: l.Offset, Length: l.Length})
	}
	return findings
}

func (n *namer) standing(span block.Span) upkeep.Standing {
	return n.keeper.Standing(span.Segment, n.pager.Segment(span.Segment))
}

// vouched reports whether a replica is known to have a span, so that nothing needs to be read.
func (n *namer) vouched(span block.Span, standing upkeep.Standing) bool {
	sound := func(c upkeep.Copy) bool { return c.Worker.Up && !n.failed[c.Worker.ID] && !c.Replica.GetDamaged() }
	if standing.EncodedLength > 0 {
		return enoughShards(standing.Copies, sound)
	}
	return standing.Inline || slices.ContainsFunc(standing.Copies, func(c upkeep.Copy) bool { return sound(c) && c.Replica.GetLength() >= span.Reach() })
}

// readable reports whether the workers give a span within one record.
func (n *namer) readable(ctx context.Context, standing upkeep.Standing, record block.Span) bool {
	if standing.EncodedLength > 0 {
		return n.readShards(ctx, standing, record)
	}
	return slices.ContainsFunc(standing.Copies, func(c upkeep.Copy) bool { return n.read(ctx, c, record) })
}

// losses returns the parts of an extent that cannot be read. If its segment has no good replica,
// each record may still be whole in one of them.
func (n *namer) losses(ctx context.Context, content uint64, span block.Span, standing upkeep.Standing) (all []loss) {
	if n.vouched(span, standing) {
		return nil
	}
	if n.request.GetQuick() {
		l := n.lossOf(span, standing)
		if l.kind == damaged && len(standing.Copies) > 0 {
			l.kind = suspect
		}
		return []loss{l}
	}
	var unread []loss
	for at := span.Offset; at < span.End() && ctx.Err() == nil; {
		record := span.Cut(block.Extent{Offset: at, Length: span.End() - at})
		record.Length = min(record.Length, record.Stride-record.Skip)
		if at = record.End(); !n.readable(ctx, standing, record) {
			unread = append(unread, n.lossOf(record, standing))
		}
	}
	// The replicas may have been deleted since, because the bytes were overwritten, moved or repaired.
	for _, l := range unread {
		for now := range n.pager.Tx().Spans(content, l.Extent) {
			if now.Segment == span.Segment && now.Valid() && !n.vouched(now, n.standing(now)) {
				all = append(all, loss{now.Intersect(l.Extent), l.kind, l.workers})
			}
		}
	}
	return all
}

// lossOf says why no replica gives a span.
func (n *namer) lossOf(span block.Span, standing upkeep.Standing) loss {
	var down, all []string
	for _, c := range standing.Copies {
		worker, has := c.Replica.GetWorker(), c.Replica.GetLength() > span.Position || c.Replica.GetShard() != 0
		if all = append(all, worker); (!c.Worker.Up || n.down[worker]) && has {
			down = append(down, worker)
		}
	}
	if len(down) > 0 {
		return loss{span.Extent, unavailable, down}
	}
	return loss{span.Extent, damaged, all}
}

// read reports whether a replica gives a span.
func (n *namer) read(ctx context.Context, c upkeep.Copy, span block.Span) bool {
	if !c.Worker.Up || n.down[c.Worker.ID] || n.missing(ctx, c) || n.pager.Pause() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, err := n.keeper.Dial(c.Worker)
	if err == nil {
		_, err = client.ReadExtents(ctx, &api.ReadExtentsRequest{Worker: c.Worker.ID, Replica: c.Replica.GetId(), Extents: []*api.TreeExtent{wire.FromSpan(span)}})
	}
	// A disk's own errors have no kind.
	n.down[c.Worker.ID] = err != nil && !errors.Is(err, errs.Corrupt) && errs.KindOf(err) != errs.Unknown
	return err == nil
}

// missing reports whether a damaged replica is not on its disk at all. That spares a read for each
// record of a disk that was lost.
func (n *namer) missing(ctx context.Context, c upkeep.Copy) bool {
	if !c.Replica.GetDamaged() || c.Replica.GetId() > n.counter {
		return false
	}
	ids, asked := n.disks[c.Worker.ID]
	if !asked && n.pager.Pause() == nil {
		var err error
		ids, err = n.list(ctx, c.Worker)
		n.disks[c.Worker.ID], n.down[c.Worker.ID] = ids, err != nil
	}
	_, there := slices.BinarySearch(ids, c.Replica.GetId())
	return !there
}
