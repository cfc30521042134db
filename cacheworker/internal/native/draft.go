package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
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
	s      *Service
	id     string
	volume uint64
	heard  time.Time // of its writer; guarded by Service.mu

	mu      sync.Mutex
	number  uint64 // of its last change
	batch   *replica.Batch
	reach   int64     // the size that its changes give the file at least
	cut     *int64    // where its base was cut off; nil: it is whole
	waiting time.Time // since when a change is pending; zero if none is

	ending bool        // it takes no more changes
	wanted *time.Timer // gives the commit up; nil before that has begun
	done   chan struct{}
	outcome
}

func (s *Service) newDraft(r Request) *draft {
	return &draft{s: s, id: r.GetId(), volume: r.Mount.GetId(), batch: s.Node.NewBatch(r.Mount.GetId()), done: make(chan struct{})}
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
		d.batch.Punch(block.Extent{Offset: r.GetOffset(), Length: block.MaxWritten})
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

// write is errPending while the masters, other workers or the disk keep it waiting.
func (d *draft) write(ctx context.Context, r Request, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	if d.batch.Len() >= maxSpans {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file was written at %d separate places since its last sync", maxSpans)).WithHint("sync it more often")
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	err := d.batch.Write(ctx, r.GetInode(), r.GetOffset(), data)
	if !errors.Is(err, errPending) {
		d.waiting = time.Time{}
	} else if d.waiting = cmp.Or(d.waiting, time.Now()); time.Since(d.waiting) > d.s.Node.Stall {
		err = d.s.gaveUp(err)
	}
	if err != nil {
		return err
	}
	d.reach = max(d.reach, r.GetOffset()+int64(len(data)))
	// The commit checks the quota. Until then one writer cannot fill the disk either.
	if quota, _ := ufs.ParseQuota(r.Mount.GetOptions()); quota.Bytes > 0 && d.batch.Bytes() > quota.Bytes {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("the file exceeds the under-store's quota_bytes of %v", size.Bytes(quota.Bytes)))
	}
	return nil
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
	wanted := block.Extent{Offset: r.GetOffset(), Length: int64(len(p))}
	base := wanted.Intersect(block.Extent{Length: *cmp.Or(d.cut, &r.BaseLength)})
	var covered int64
	for span := range d.batch.Within(base) {
		covered += span.Intersect(base).Length
	}
	if covered < base.Length {
		if err := d.readBase(ctx, r, p[:base.Length], base); err != nil {
			return err
		}
	}
	return d.batch.Read(p, wanted.Offset)
}

// readBase reads the version that the draft began with. Under write-back that may be an object.
func (d *draft) readBase(ctx context.Context, r Request, p []byte, e block.Extent) error {
	version := &api.ExtentsRequest{
		Volume: d.volume, Path: []byte(r.Below), Inode: r.GetInode(), Tag: r.GetTag(), Size: r.GetBaseLength(), Rights: wire.FromRights(r.Rights),
	}
	base := d.s.newReader(ctx, version, nil, e)
	if r.Mount.GetUri() != ufs.NativeURI && !ufs.IsTreeTag(string(r.GetTag())) {
		base.fixed = true
		base.known = &api.ExtentsReply{End: e.End(), Object: &api.StoredObject{Path: []byte(r.Below), Tag: r.GetTag(), Size: r.GetBaseLength()}}
	}
	return base.readAll(p)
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
	d.batch.Release()
	d.outcome = o
	close(d.done)
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	d.s.outcomes.Add(d.id, o)
	delete(d.s.drafts, d.id)
}
