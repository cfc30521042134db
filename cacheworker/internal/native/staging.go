package native

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Under write-back, a draft that outgrows the workers' disks moves its bytes into the parts of a multipart
// upload, whenever some have collected. Its commit completes that as a staged object, and the leader copies
// it to the file's key, in its turn. So the key keeps its old object until the file is whole.

const (
	// minStaged is the size of the smallest file that is staged.
	minStaged = 2 * sender.SmallPart
	// spillBytes is how much such a draft collects at a time, if the disks have the space.
	spillBytes = 512 << 20
)

var errStaged error = errs.Errorf(errs.NoSpace, "a part of the file is needed again that has left the workers' disks, since the file does not fit there").
	WithHint("write it in sequence, or give worker.durable_dir more space")

// staging is the upload of a draft. While busy is open, a goroutine has it and the draft's batch to itself.
type staging struct {
	life     context.Context //nolint:containedctx // it outlasts requests
	transfer *sender.Transfer
	upload   *sender.Multipart // nil before it has begun
	release  func()            // of the under-store
	unfreed  []*api.ByteRange  // parts that were sent, and that the savepoint may still have

	busy   chan struct{}
	err    error
	left   int64             // the bytes of the batch after the last spill
	object *api.StoredObject // once it is complete
}

func (d *draft) baseLength(r Request) int64 { return *cmp.Or(d.cut, &r.BaseLength) }

func (d *draft) size(r Request) int64 { return max(d.reach, d.baseLength(r)) }

// outgrow has the draft staged if it can be, and reports whether it is.
func (d *draft) outgrow(r Request) bool {
	if d.staging == nil && d.size(r) >= minStaged && !r.GetHold() && ufskind.Of(r.Mount.GetUri()).Bucket && d.s.space.isUploading(d.volume) {
		d.staging, d.shortage = &staging{busy: make(chan struct{}), release: func() {}}, shortage{}
		d.staging.life, d.staging.transfer = d.s.sender.NewTransfer(d.s.commits.Life)
		close(d.staging.busy)
		d.s.space.outgrown.Store(d.staging, r.GetInode())
		d.outgrown.Store(true)
	}
	return d.staging != nil
}

// awaitSpill returns nil if the bytes e of the draft may be read or changed now. The lock is held.
func (d *draft) awaitSpill(ctx context.Context, e block.Extent) error {
	st := d.staging
	if st == nil {
		return nil
	}
	select {
	case <-st.busy:
	case <-ctx.Done():
		return errPending
	case <-time.After(answerWithin):
		return errPending
	}
	for off := e.Offset; off < min(e.End(), d.reach) && st.upload != nil; {
		number, part := st.upload.Layout.PartAt(off)
		if off = part.End(); st.upload.Has(number) {
			return errStaged
		}
	}
	return st.err
}

// spill begins to move parts from the batch into the upload, if it has grown by more than least. The first
// part stays, since many formats end by writing their header. The lock is held.
func (d *draft) spill(r Request, least int64) {
	st := d.staging
	if st == nil || d.batch.Bytes()-st.left <= least {
		return
	}
	st.busy, d.shortage = make(chan struct{}), shortage{}
	if !d.s.commits.Start(func() {
		defer close(st.busy)
		st.err = errs.Wrap(d.sendFinishedParts(st.life, r), "upload what does not fit on the workers' disks", "")
		st.left = d.batch.Bytes()
	}) {
		st.err = replica.ErrStopping
		close(st.busy)
	}
}

func (d *draft) sendFinishedParts(ctx context.Context, r Request) error {
	d.staging.transfer.Advance()
	defer d.staging.transfer.Watch()()
	u, err := d.prepareUpload(ctx, r)
	if err != nil {
		return err
	}
	parts := make(map[int]block.Extent)
	for number, e := range u.Layout.Parts(u.Size) {
		_, whole := u.Layout.PartAt(e.Offset)
		if n := d.covered(e); number > 1 && e == whole && (n == e.Length || n > 0 && !d.scattered && e.End() <= d.written) {
			parts[number] = e
		}
	}
	if err := u.Send(ctx, maps.All(parts)); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	step := &api.TreeDraftStep{Kind: api.TreeDraftStep_KIND_SPILL, Ref: d.ref(), Holes: d.staging.unfreed}
	d.staging.unfreed = nil
	for _, e := range parts {
		d.batch.Punch(e)
		step.Holes = append(step.Holes, wire.FromExtent(e))
	}
	if d.batch.Trim(); d.saved.mayExist() {
		if _, err := d.s.stepDraft(ctx, d.s.Node.Stall, d.step(step)); err != nil {
			d.staging.unfreed = step.GetHoles()
		}
	}
	return nil
}

// prepareUpload returns the upload of the draft as it is now, which it may have begun.
func (d *draft) prepareUpload(ctx context.Context, r Request) (*sender.Multipart, error) {
	st, base := d.staging, d.openBase(ctx, r, block.Extent{Length: d.baseLength(r)})
	if base.version.WithHeaders = true; base.end > 0 && !base.fixed {
		if err := base.locate(); err != nil {
			return nil, err
		}
	} else if base.end == 0 {
		base.known = nil
	}
	if st.upload == nil {
		if err := st.transfer.Retry(ctx, sender.Transient, func() error { return d.beginUpload(ctx, r, base.known) }); err != nil {
			return nil, err
		}
	}
	st.upload.Size, st.upload.Part = d.size(r), func(e block.Extent) (p sender.Part, _ error) {
		if o := base.known.GetObject(); o != nil && e.End() <= base.end && d.covered(e) == 0 {
			p.From = &ufs.Object{Path: string(o.GetPath()), Tag: string(o.GetTag()), Length: o.GetSize()}
		}
		p.Open = func() (io.ReaderAt, func()) {
			body := &sender.Paged{Size: e.Length, Fill: func(page []byte, off int64) error {
				clear(page)
				return d.readAt(ctx, r, page, e.Offset+off)
			}}
			return body, body.Release
		}
		return p, nil
	}
	return st.upload, nil
}

func (d *draft) beginUpload(ctx context.Context, r Request, base *api.ExtentsReply) error {
	inherited, err := d.s.headersOf(ctx, d.volume, base.GetObject())
	if err != nil {
		return err
	}
	f := sender.File{Mount: d.volume, Draft: ufs.Draft{Path: ufs.StagedPrefix + d.id, ID: d.id, Headers: make(map[string]string)}}
	for _, headers := range []map[string][]byte{inherited, base.GetHeaders(), r.GetHeaders()} {
		for name, value := range headers {
			f.Draft.Headers[name] = string(value)
		}
	}
	store, release, err := d.s.underStore(ctx, d.volume)
	if err != nil {
		return err
	}
	var ok bool
	if f.Store, ok = ufs.As[ufs.Uploader](store); !ok {
		err = errs.Unsupported
	} else if d.staging.upload, err = d.staging.transfer.Begin(ctx, f); err == nil {
		d.staging.release = release
		return nil
	}
	release()
	return err
}

// finishStaging completes the staged object, if the draft needs one.
func (d *draft) finishStaging(ctx context.Context, r Request) error {
	st := d.staging
	if st == nil || st.object != nil || d.size(r) == 0 {
		return nil
	}
	st.transfer.Advance()
	defer st.transfer.Watch()()
	defer context.AfterFunc(ctx, func() { st.transfer.Cancel(ctx.Err()) })()
	u, err := d.prepareUpload(st.life, r) //nolint:contextcheck // it ends with ctx too
	if err != nil {
		return err
	}
	info, err := u.Finish(st.life) //nolint:contextcheck // the same
	if err == nil {
		st.object = &api.StoredObject{Path: []byte(u.Draft.Path), Tag: []byte(info.Tag), Size: u.Size}
		d.batch.Punch(block.Extent{Length: block.MaxWritten})
	}
	return errs.Wrap(err, "upload what does not fit on the workers' disks", "")
}

// endStaging aborts an upload that is not complete. A complete object stays even if its commit has failed:
// that may have been made, or else it is the only copy.
func (d *draft) endStaging(o *outcome) {
	st := d.staging
	if st == nil {
		return
	}
	st.transfer.Cancel(errLost)
	<-st.busy
	if st.object != nil && o.err != nil {
		o.err = fmt.Errorf("%w; its bytes are in %s at the root of the under-store", o.err, st.object.GetPath())
	} else if st.object == nil && st.upload != nil {
		st.upload.Abort(st.life)
	}
	st.release()
	d.s.space.outgrown.Delete(st)
}
