package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/tidwall/btree"

	"millrace/api"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
)

// maxOverflows is how often in a row the bytes of a commit are sent to secondaries whose disks they overflow. Each
// attempt frees that space again, so the leader may never call those full.
const maxOverflows = 4

var errExpired error = errs.E(errs.Unknown, "", "", errors.New("the worker no longer holds what was written, since it had lost contact with the masters")).
	WithHint("write the file again")

// Batch is bytes at offsets of a file that lie in held segments until they are committed together.
// It is not safe for concurrent use.
type Batch struct {
	node *Node
	use  purpose

	spans btree.Map[int64, block.Span] // by their ends
	bytes int64                        // in them
	saved int64                        // of these, in spans that are block.SavedSpan
	inode uint64                       // of its last write

	inline *api.InlineBytes // of its spans in block.InlineSegment; may be nil

	session   uint64              // that holds them all; 0 before the first
	segments  map[uint64]*primary // that it has bytes in
	appended  map[uint64]int64    // to each of those, also what was overwritten since
	held      int64               // the sum of these
	own, full *primary            // the one of its own, and the one before that; may be nil
	epoch     uint64              // of the peers, when own was taken
	frees     bool                // saved bytes were punched since the last MarkSaved
}

// NewBatch returns an empty batch in a volume. The caller calls Release.
func (n *Node) NewBatch(volume uint64) *Batch {
	return &Batch{node: n, use: purpose{volume: volume}, segments: make(map[uint64]*primary), appended: make(map[uint64]int64)}
}

// Len returns the number of its spans.
func (b *Batch) Len() int { return b.spans.Len() }

// Bytes returns the length of its spans together.
func (b *Batch) Bytes() int64 { return b.bytes }

// Write puts data, which is not empty, at an offset. If ctx ends first, it is ErrPending.
func (b *Batch) Write(ctx context.Context, inode uint64, offset int64, data []byte) error {
	b.inode = inode
	span, err := b.append(ctx, data)
	if err != nil {
		return err
	}
	span.Offset = offset
	b.Punch(span.Extent)
	b.bytes, b.held = b.bytes+span.Length, b.held+span.Length
	b.appended[span.Segment] += span.Length
	if before, ok := b.spans.Get(span.Offset); ok {
		if joined, ok := before.Join(span); ok {
			b.spans.Delete(span.Offset)
			span = joined
		}
	}
	b.spans.Set(span.End(), span)
	return nil
}

// wantsOwn reports whether data is to begin a segment of the batch's own, which is freed with its file.
// A large file also needs those to have few spans.
func (b *Batch) wantsOwn(data []byte) bool {
	if b.use.compaction || b.bytes >= block.MaxSegment {
		return true
	}
	return (b.full != nil || int64(len(data)) >= block.MaxRecord) && !b.node.holds.hasManyOpen()
}

// append puts bytes into a segment.
func (b *Batch) append(ctx context.Context, data []byte) (span block.Span, err error) {
	for {
		p := b.own
		if p == nil {
			if p, err = b.take(ctx, b.wantsOwn(data)); err != nil {
				return span, err
			}
		}
		if span, err = p.append(b.inode, data); !errors.Is(err, segment.ErrFull) {
			return span, err
		}
		if p == b.own && b.full != nil {
			select { // a writer is at most two segments ahead of the disks
			case <-b.full.closed:
			case <-ctx.Done():
				return span, pending("the disks")
			}
		}
		if b.node.holds.retire(p); p == b.own {
			b.own, b.full = nil, p
		}
	}
}

func (b *Batch) take(ctx context.Context, own bool) (*primary, error) {
	p, err := b.node.holds.take(ctx, b.use, own)
	if err != nil {
		return nil, err
	}
	if b.session = cmp.Or(b.session, p.session); b.session != p.session {
		if b.node.holds.put(p); own {
			b.node.holds.retire(p)
		}
		return nil, errExpired
	}
	if b.segments[p.id] != nil {
		b.node.holds.put(p)
	}
	if b.segments[p.id] = p; own {
		b.own, b.epoch = p, b.node.peers.currentEpoch()
	}
	return p, nil
}

// Within yields the spans that overlap e, whole and in order.
func (b *Batch) Within(e block.Extent) iter.Seq[block.Span] {
	return func(yield func(block.Span) bool) {
		b.spans.Ascend(e.Offset+1, func(_ int64, span block.Span) bool { return span.Offset < e.End() && yield(span) })
	}
}

// Punch drops the bytes in a range.
func (b *Batch) Punch(hole block.Extent) {
	for _, span := range slices.Collect(b.Within(hole)) {
		b.spans.Delete(span.End())
		gone := span.Intersect(hole).Length
		if b.bytes -= gone; span.IsSaved() {
			b.saved, b.frees = b.saved-gone, true
		}
		before, behind := span.Without(hole)
		for _, rest := range []block.Span{before, behind} {
			if !rest.IsEmpty() {
				b.spans.Set(rest.End(), rest)
			}
		}
	}
}

// Read puts the batch's unsaved bytes into p, which stands for the file from an offset on.
func (b *Batch) Read(p []byte, offset int64) error {
	wanted := block.Extent{Offset: offset, Length: int64(len(p))}
	for span := range b.Unsaved(wanted) {
		span = span.Cut(wanted)
		if span.Segment == block.InlineSegment {
			copy(p[span.Offset-offset:], b.inline.GetData()[span.Skip:][:span.Length])
		} else if err := b.node.Disks.Read(p[span.Offset-offset:][:span.Length], span.Segment, span); err != nil {
			return err
		}
	}
	return nil
}

// CommitFunc has the leader enter a batch's spans, as they are now. If that refuses some of their
// segments, it returns those.
type CommitFunc func(synced []*api.TreeSynced) (rewrite []uint64, _ error)

// Commit calls commit when a quorum has all bytes. Those in a segment that has lost its quorum are
// written again first. That fails when no further bytes have got a quorum for Config.Stall.
func (b *Batch) Commit(ctx context.Context, commit CommitFunc) error {
	lost, why := b.tryCommit(ctx, commit)
	if len(lost) == 0 {
		return why
	}
	rewriting, cancel := context.WithCancel(ctx)
	defer cancel()
	stall := time.AfterFunc(b.node.Stall, cancel)
	defer stall.Stop()
	var most int64
	var overflows int
	noteProgress := func() { // a new segment alone is none: it may lose its quorum too
		if synced := b.syncedBytes(lost); synced > most {
			most, overflows = synced, 0
			stall.Reset(b.node.Stall)
		}
	}
	for ; len(lost) > 0; lost, why = b.tryCommit(ctx, commit) {
		if noteProgress(); !errors.Is(why, errs.NoSpace) {
			overflows = 0
		} else if overflows++; overflows == maxOverflows {
			return why
		}
		if err := b.rewrite(rewriting, lost, noteProgress); errors.Is(err, ErrPending) || rewriting.Err() != nil {
			return errs.E(errs.Unavailable, "", "", fmt.Errorf("no quorum of workers has taken the bytes within %v: %s", b.node.Stall, oneLine(why, err))).
				WithHint("see `millrace doctor`")
		} else if err != nil {
			return err
		}
	}
	return why
}

// tryCommit returns the segments that have lost their quorum, if any, and why.
func (b *Batch) tryCommit(ctx context.Context, commit CommitFunc) (lost []uint64, why error) {
	reach := make(map[uint64]int64)
	for span := range b.Unsaved(block.Extent{Length: block.MaxWritten}) {
		reach[span.Segment] = max(reach[span.Segment], span.Reach())
	}
	delete(reach, block.InlineSegment)
	for id, length := range reach {
		b.segments[id].request(length)
	}
	for id, length := range reach {
		if err := b.segments[id].await(ctx, length); errors.Is(err, errNoQuorum) {
			lost, why = append(lost, id), err
		} else if err != nil {
			return nil, err
		}
	}
	if len(lost) > 0 {
		return lost, why
	}
	var synced []*api.TreeSynced
	for id := range reach {
		synced = append(synced, b.segments[id].report())
	}
	return commit(synced)
}

// syncedBytes counts the bytes that a quorum has, outside of some segments.
func (b *Batch) syncedBytes(lost []uint64) (bytes int64) {
	for span := range b.Unsaved(block.Extent{Length: block.MaxWritten}) {
		if span.Segment == block.InlineSegment || slices.Contains(lost, span.Segment) {
			continue
		} else if waits, err := b.segments[span.Segment].check(span.Reach()); waits == nil && err == nil {
			bytes += span.Length
		}
	}
	return bytes
}

// rewrite copies the bytes in some segments to others, and lets go of them. It calls begun for
// each segment that it begins.
func (b *Batch) rewrite(ctx context.Context, lost []uint64, begun func()) error {
	for _, id := range lost {
		if b.segments[id] == nil && id != block.InlineSegment {
			return errs.E(errs.Internal, "", "", fmt.Errorf("the leader has refused segment %d, which the commit does not name", id))
		}
		b.node.holds.retire(b.segments[id])
	}
	buf, release := b.node.buffer()
	defer release()
	for _, span := range slices.Collect(b.Within(block.Extent{Length: block.MaxWritten})) {
		for at := span.Offset; at < span.End() && slices.Contains(lost, span.Segment); at += block.MaxRecord {
			data := buf[:min(block.MaxRecord, span.End()-at)]
			if err := b.Read(data, at); err != nil {
				return err
			}
			before := len(b.segments)
			if err := b.Write(ctx, b.inode, at, data); err != nil {
				return err
			}
			if len(b.segments) > before {
				begun()
			}
		}
	}
	for _, id := range lost {
		b.drop(id)
	}
	return nil
}

// Trim lets go of the segments whose bytes were all punched, so that they can be freed.
func (b *Batch) Trim() { b.trim(nil) }

func (b *Batch) trim(except *primary) {
	idle := maps.Clone(b.segments)
	for span := range b.Within(block.Extent{Length: block.MaxWritten}) {
		delete(idle, span.Segment)
	}
	for id, p := range idle {
		if p != except {
			b.drop(id)
		}
	}
}

// Compact copies its bytes out of the emptiest segments, until what was overwritten or punched is at most a third
// of them and one segment. After ErrPending it goes on where it was.
func (b *Batch) Compact(ctx context.Context) error {
	for b.held-(b.bytes-b.saved) > b.bytes/3+block.MaxSegment {
		dead := maps.Clone(b.appended)
		for span := range b.Unsaved(block.Extent{Length: block.MaxWritten}) {
			dead[span.Segment] -= span.Length
		}
		worst := slices.MaxFunc(slices.Collect(maps.Keys(dead)), func(x, y uint64) int { return cmp.Compare(dead[x]*b.appended[y], dead[y]*b.appended[x]) })
		if err := b.rewrite(ctx, []uint64{worst}, func() {}); err != nil {
			return err
		}
		b.node.hurry()
	}
	return nil
}

// drop lets go of a segment in which it has no bytes any more.
func (b *Batch) drop(id uint64) {
	if id == block.InlineSegment {
		b.inline = nil
		return
	}
	p := b.segments[id]
	if b.node.holds.put(p); p == b.own {
		b.node.holds.retire(p)
		b.own = nil
	}
	b.held -= b.appended[id]
	delete(b.appended, id)
	delete(b.segments, id)
}

// Release lets go of the segments, after the commit or in its place. It is called once.
func (b *Batch) Release() {
	for _, p := range b.segments {
		b.node.holds.put(p)
	}
	b.node.holds.retire(b.own)
}
