package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/tidwall/btree"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// maxSpans bounds the extents of a draft, so that its commit fits into an entry of Raft's log.
const maxSpans = 200_000

// draft is what a writer has changed of a file since its last commit.
type draft struct {
	s      *Service
	id     string
	volume uint64
	heard  time.Time // of its writer; guarded by Service.mu

	mu      sync.Mutex
	number  uint64                       // of its last change
	spans   btree.Map[int64, block.Span] // by their ends
	bytes   int64                        // in them
	reach   int64                        // the size that its changes give the file at least
	cut     *int64                       // where its base was cut off; nil: it is whole
	waiting time.Time                    // since when a change is pending; zero if none is

	segments  map[uint64]*held // that it has bytes in
	own, full *held            // the one of its own, and the one before that; may be nil

	ending bool        // it takes no more changes
	wanted *time.Timer // gives the commit up; nil before that has begun
	done   chan struct{}
	outcome
}

func (s *Service) newDraft(r Request) *draft {
	return &draft{s: s, id: r.GetId(), volume: r.Mount.GetId(), segments: make(map[uint64]*held), done: make(chan struct{})}
}

// change does a write or a truncation, unless it is a repetition.
func (d *draft) change(ctx context.Context, r Request, data []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.ending || r.GetNumber() > d.number+1:
		return errLost
	case r.GetNumber() <= d.number:
		return nil
	case r.GetOp() == api.DraftOp_DRAFT_OP_TRUNCATE:
		d.punch(block.Extent{Offset: r.GetOffset(), Length: block.MaxWritten})
		if d.reach = r.GetOffset(); d.reach < *cmp.Or(d.cut, &r.BaseLength) { // growing takes nothing from other writers
			d.cut = new(d.reach)
		}
	default:
		if err := d.write(ctx, r, data); err != nil {
			return err
		}
	}
	d.number++
	return nil
}

// write is errPending while the masters or the disk keep it waiting.
func (d *draft) write(ctx context.Context, r Request, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	if d.spans.Len() >= maxSpans {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file was written at %d separate places since its last sync", maxSpans)).WithHint("sync it more often")
	}
	span, err := d.append(ctx, r.GetInode(), data)
	if !errors.Is(err, errPending) {
		d.waiting = time.Time{}
	} else if d.waiting = cmp.Or(d.waiting, time.Now()); time.Since(d.waiting) > d.s.Stall {
		err = errs.E(errs.Unavailable, "", "", fmt.Errorf("the worker has waited %v for a leader of the masters or for its disk", d.s.Stall)).WithHint("see `millrace doctor`")
	}
	if err != nil {
		return err
	}
	span.Offset = r.GetOffset()
	d.punch(span.Extent)
	d.bytes, d.reach = d.bytes+span.Length, max(d.reach, span.End())
	if before, ok := d.spans.Get(span.Offset); ok {
		if joined, ok := before.Join(span); ok {
			d.spans.Delete(span.Offset)
			span = joined
		}
	}
	d.spans.Set(span.End(), span)
	// The commit checks the quota. Until then one writer cannot fill the disk either.
	if quota, _ := ufs.ParseQuota(r.Mount.GetOptions()); quota.Bytes > 0 && d.bytes > quota.Bytes {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file exceeds the under-store's quota_bytes of %v", size.Bytes(quota.Bytes)))
	}
	return nil
}

// append puts bytes into a segment. A file that is written in whole records gets segments of its
// own, so that they are freed with it.
func (d *draft) append(ctx context.Context, inode uint64, data []byte) (span block.Span, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	for {
		h := d.own
		if h == nil {
			if h, err = d.take(ctx, d.full != nil || int64(len(data)) >= block.MaxRecord); err != nil {
				return span, err
			}
		}
		usable := h.Err() == nil && h.session == d.s.session.Current()
		if usable {
			if span, err = h.append(inode, data); !errors.Is(err, segment.ErrFull) {
				return span, err
			}
		}
		if h == d.own && d.full != nil {
			select { // a writer is at most two segments ahead of the disk
			case <-d.full.closed:
			case <-ctx.Done():
				return span, errPending
			}
		}
		if d.s.holds.retire(h); h == d.own {
			d.own, d.full = nil, h
		}
	}
}

func (d *draft) take(ctx context.Context, own bool) (*held, error) {
	h, err := d.s.holds.take(ctx, d.volume, own)
	if err != nil {
		return nil, err
	}
	if d.segments[h.ID()] != nil {
		d.s.holds.put(h)
	}
	if d.segments[h.ID()] = h; own {
		d.own = h
	}
	return h, nil
}

// within yields the spans that overlap e, whole.
func (d *draft) within(e block.Extent) iter.Seq[block.Span] {
	return func(yield func(block.Span) bool) {
		d.spans.Ascend(e.Offset+1, func(_ int64, span block.Span) bool { return span.Offset < e.End() && yield(span) })
	}
}

func (d *draft) punch(hole block.Extent) {
	for _, span := range slices.Collect(d.within(hole)) {
		d.spans.Delete(span.End())
		d.bytes -= span.Intersect(hole).Length
		before, behind := span.Without(hole)
		for _, rest := range []block.Span{before, behind} {
			if !rest.IsEmpty() {
				d.spans.Set(rest.End(), rest)
			}
		}
	}
}

// read fills p, which has zeros, with the file as the draft makes it.
func (d *draft) read(ctx context.Context, r Request, p []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ending || r.GetNumber() != d.number {
		return errLost
	}
	wanted := block.Extent{Offset: r.GetOffset(), Length: int64(len(p))}
	base := wanted.Intersect(block.Extent{Length: *cmp.Or(d.cut, &r.BaseLength)})
	var covered int64
	for span := range d.within(base) {
		covered += span.Intersect(base).Length
	}
	if covered < base.Length {
		version := &api.ExtentsRequest{Volume: d.volume, Tag: r.GetTag(), Size: r.GetBaseLength(), Rights: wire.FromRights(r.Rights)}
		if err := d.s.newReader(ctx, version, base).readFull(p[:base.Length]); err != nil {
			return err
		}
	}
	for span := range d.within(wanted) {
		span = span.Cut(wanted)
		if err := d.s.Segments.Read(p[span.Offset-wanted.Offset:][:span.Length], span); err != nil {
			return err
		}
	}
	return nil
}

// discard ends the draft, unless its commit has begun.
func (d *draft) discard() {
	d.mu.Lock()
	begun := d.ending
	d.ending = true
	if d.mu.Unlock(); !begun {
		d.end(outcome{err: errLost})
	}
}

// end is called once, by the one who has set ending.
func (d *draft) end(o outcome) {
	for _, h := range d.segments {
		d.s.holds.put(h)
	}
	d.s.holds.retire(d.own)
	d.outcome = o
	close(d.done)
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	d.s.outcomes.Add(d.id, o)
	delete(d.s.drafts, d.id)
}
