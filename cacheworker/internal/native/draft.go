package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// maxSpans bounds the extents of a draft, so that its commit fits into an entry of Raft's log.
const maxSpans = 200_000

// draft is what a writer has changed of a file since its last commit.
type draft struct {
	s       *Service
	id      string
	user    string // who holds its slot
	volume  uint64
	origin  *api.DraftRef // of its first request; may be nil
	byPath  bool
	heard   time.Time     // of its writer; guarded by Service.mu
	heardIn atomic.Uint64 // the session at that time

	mu      sync.Mutex
	number  uint64 // of its last change
	batch   *replica.Batch
	reach   int64     // the size that its changes give the file at least
	cut     *int64    // where its base was cut off; nil: it is whole
	waiting time.Time // since when a change is pending; zero if none is

	written   int64 // where its last write has ended
	scattered bool  // one has begun before that
	shortage  shortage
	staging   *staging    // nil while it fits on the disks
	outgrown  atomic.Bool // the same, without the lock

	saved     savepoint
	committed bool // by an earlier primary

	ending  bool        // it takes no more changes
	commit  *committing // the last one; nil before the first
	keepOld bool        // as in TreeCommit
}

func (s *Service) newDraft(r Request) *draft {
	return &draft{s: s, id: r.key(), origin: r.GetRef(), byPath: r.GetInode() == 0, volume: r.Mount.GetId(), batch: s.Node.NewBatch(r.Mount.GetId())}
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
		rest := block.Extent{Offset: r.GetOffset(), Length: block.MaxWritten}
		if err := d.awaitSpill(ctx, rest); err != nil {
			return err
		}
		had := d.batch.Bytes()
		if d.batch.Punch(rest); d.batch.Bytes() < had {
			d.batch.Trim()
		}
		if d.reach = r.GetOffset(); d.reach < d.baseLength(r) { // growing takes nothing from other writers
			d.cut = new(d.reach)
		}
		if d.batch.Bytes() < had && d.saved.mayExist() {
			d.saved.noteCut(d.reach)
			defer d.beginSaving() // which frees the space
		}
	default:
		if err := d.write(ctx, r, data); err != nil {
			return d.explain(err)
		}
	}
	d.number++
	d.saveIfAsked(r)
	d.spill(r, spillBytes)
	return nil
}

// write is errPending while the masters, other workers or the disk keep it waiting.
func (d *draft) write(ctx context.Context, r Request, data []byte) error {
	e := block.Extent{Offset: r.GetOffset(), Length: int64(len(data))}
	if err := d.awaitSpill(ctx, e); err != nil || e.IsEmpty() {
		return err
	}
	if d.batch.Len() >= maxSpans {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file was written at %d separate places since its last sync", maxSpans)).WithHint("sync it more often")
	}
	// The commit checks the quota. Until then one writer cannot fill the disk either.
	if quota, _ := ufs.ParseQuota(r.Mount.GetOptions()); quota.Bytes > 0 && d.batch.Bytes()+e.Length-d.covered(e) > quota.Bytes {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file exceeds the under-store's quota_bytes of %v", size.Bytes(quota.Bytes)))
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	err := d.batch.Compact(ctx)
	if err == nil && !(d.mayInline(r) && d.batch.WriteInline(r.GetInode(), r.GetOffset(), data)) {
		err = d.batch.Write(ctx, r.GetInode(), r.GetOffset(), data)
	}
	if !errors.Is(err, errPending) {
		d.waiting = time.Time{}
	} else if d.waiting = cmp.Or(d.waiting, time.Now()); time.Since(d.waiting) > d.s.Node.Stall {
		err = d.s.gaveUp(err)
	}
	if errors.Is(err, errs.NoSpace) {
		return cmp.Or(d.makeSpace(ctx, r, err), errPending)
	} else if err != nil {
		return err
	}
	d.s.meter.CountWritten(e.Length)
	d.reach, d.written, d.scattered, d.shortage = max(d.reach, e.End()), e.End(), d.scattered || e.Offset < d.written, shortage{}
	return nil
}

// mayInline reports whether a write is the last one, and the leader takes bytes with their commit.
func (d *draft) mayInline(r Request) bool {
	return r.GetOp() == api.DraftOp_DRAFT_OP_COMMIT && d.staging == nil && slices.Contains(d.s.space.answer.Load().GetInline(), d.volume)
}

// makeSpace is awaitSpace for a draft, whose own bytes may be what fills the disks.
func (d *draft) makeSpace(ctx context.Context, r Request, full error) error {
	if d.shouldHandOver() {
		d.beginSaving()
		return d.handOver(ctx, full)
	}
	if d.shortage.isFutile(d.s.Node.Stall) {
		d.outgrow(r)
	}
	if d.spill(r, 0); d.staging != nil && d.shortage.began.IsZero() { // the wait begins when the spill has ended
		d.s.space.wanted.Store(true)
		if err := d.awaitSpill(ctx, block.Extent{}); err != nil {
			return err
		}
	}
	return d.s.awaitSpace(ctx, &d.shortage, r.Mount.GetWriteBack(), full)
}

// gaveUp makes an errPending final.
func (s *Service) gaveUp(err error) error {
	return errs.Errorf(errs.Unavailable, "the worker has given up after %v: %s", s.Node.Stall, err.Error()).WithHint("see `millrace doctor`")
}

// read fills p, which has zeros, with the file as the draft makes it.
func (d *draft) read(ctx context.Context, r Request, p []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ending || r.GetNumber() != d.number {
		return errLost
	}
	if err := d.awaitSpill(ctx, block.Extent{Offset: r.GetOffset(), Length: int64(len(p))}); err != nil {
		return err
	}
	return d.explain(d.readAt(ctx, r, p, r.GetOffset()))
}

func (d *draft) readAt(ctx context.Context, r Request, p []byte, off int64) error {
	base := block.Extent{Offset: off, Length: int64(len(p))}.Intersect(block.Extent{Length: d.baseLength(r)})
	if d.covered(base) < base.Length {
		if err := d.openBase(ctx, r, base).readAll(p[:base.Length]); err != nil {
			return err
		}
	}
	if err := d.readSaved(ctx, p, off); err != nil {
		return err
	}
	return d.batch.Read(p, off)
}

// covered counts the bytes of e that the batch has.
func (d *draft) covered(e block.Extent) (n int64) {
	for span := range d.batch.Within(e) {
		n += span.Intersect(e).Length
	}
	return n
}

// openBase reads the version that the draft began with. Under write-back that may be an object.
func (d *draft) openBase(ctx context.Context, r Request, e block.Extent) *reader {
	version := &api.ExtentsRequest{
		Volume: d.volume, Path: []byte(r.Below), Inode: r.GetInode(), Tag: r.GetTag(), Size: r.GetBaseLength(), Rights: wire.FromRights(r.Rights),
	}
	base := d.s.newReader(ctx, version, nil, e)
	if r.Mount.GetUri() != ufs.NativeURI && !ufs.IsTreeTag(string(r.GetTag())) {
		base.fixed = true
		base.known = &api.ExtentsReply{End: e.End(), Object: &api.StoredObject{Path: []byte(r.Below), Tag: r.GetTag(), Size: r.GetBaseLength()}}
	}
	return base
}

// discard ends the draft, unless its commit has begun. It reports whether that may leave a savepoint behind.
func (d *draft) discard() bool {
	d.mu.Lock()
	begun, saved := d.ending, d.saved.mayExist()
	d.ending = true
	if d.mu.Unlock(); !begun {
		d.end(&outcome{err: errLost})
	}
	return saved && !begun
}

// end is called once, by the one who has set ending.
func (d *draft) end(o *outcome) {
	d.endStaging(o)
	d.batch.Release()
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	d.s.outcomes.Add(d.id, *o)
	delete(d.s.drafts, d.id)
	d.s.slots.Release(d.user)
}
