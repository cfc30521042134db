package writes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/blockio"
	"millrace/durable"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// cacheWholeUpTo is the size up to which a changed file is cached anew with what it has of its
// base. Of a longer one only what was written is, or each fsync would copy it.
const cacheWholeUpTo = 64 << 20

var errMemoryHeld = errs.E(errs.Unavailable, "", "", fmt.Errorf("the worker holds %d small files for an under-store that hangs, and takes no more", maxInMemory)).
	WithHint("check the disks and file servers that it writes to")

// commit begins the commit of a draft, unless it has begun, and waits a moment for its end.
func (s *Service) commit(ctx context.Context, r request, data []byte) outcome {
	wanted := time.Until(time.UnixMilli(r.GetCommit().GetUntilMs()))
	if wanted <= 0 {
		return outcome{err: errPending} // a writer who is still there learns the time from the reply
	}
	d, err := s.find(ctx, r.GetId(), true)
	if err != nil {
		if o, ok := s.outcomes.Get(r.GetId()); ok {
			return o
		}
		return outcome{err: err}
	}
	d.wanted.Extend(wanted)
	pause := min(answerWithin, wanted/4)
	if !d.ending.Load() && !d.beginCommit(r, data) {
		pause = spacePause
	}
	givenUp := d.givenUp()
	moment := time.NewTimer(pause)
	defer moment.Stop()
	select {
	case <-d.done:
	case <-moment.C:
	case <-ctx.Done():
		return outcome{err: errPending}
	}
	select {
	case <-d.done: // it counts first: a commit that has succeeded is given up afterwards, too
		return d.outcome
	default:
		// A system call on a disk or a file server that hangs does not end with its context.
		return outcome{err: cmp.Or(givenUp, errPending)}
	}
}

// beginCommit reports whether it has begun the commit.
func (d *draft) beginCommit(r request, data []byte) bool {
	kept, release, ok := d.s.keep(data)
	if !ok {
		if d.s.hung.Load() >= maxInMemory {
			d.transfer.Cancel(errMemoryHeld)
		}
		return false
	}
	began := time.Now()
	ok = d.end(func() outcome {
		defer release()
		d.inMemory.Store(len(kept) > 0)
		defer d.inMemory.Store(false)
		if r.GetOp() == api.DraftOp_DRAFT_OP_COMMIT_PART {
			return d.commitPart(d.life, r, kept)
		}
		o := d.commit(d.life, r, kept)
		d.s.metrics.committed(o.err, time.Since(began))
		return o
	})
	if !ok {
		release()
	}
	return ok
}

// keep copies the data of a request, if there is memory for it.
func (s *Service) keep(data []byte) (kept []byte, release func(), ok bool) {
	if len(data) == 0 {
		return nil, func() {}, true
	}
	if s.inMemory.Add(1) > maxInMemory {
		s.inMemory.Add(-1)
		return nil, nil, false
	}
	buf := s.buffers.Get().(*[blockio.MaxWriteData]byte) //nolint:forcetypeassert // the pool holds nothing else
	return buf[:copy(buf[:], data)], func() {
		s.buffers.Put(buf)
		s.inMemory.Add(-1)
	}, true
}

// commit stores the file, tells the leader and has the file cached.
func (d *draft) commit(ctx context.Context, r request, data []byte) (o outcome) {
	if r.GetRecoveryId() == "" {
		d.last.Store(&r)
	} else if r, o.err = d.revive(r); o.err != nil {
		return o
	}
	x, err := d.replace(ctx, r, data)
	var notKept error
	if err == nil {
		if d.revived == nil {
			d.s.recovery.stored(r.DraftRequest)
		}
		notKept = d.keepAttr(ctx, r, &x.info, x.over == ufs.Absent)
	}
	// Also after a failure: a request may have arrived, or have met a version that is news.
	told := d.s.notifier.notify(r.GetPath(), r.GetCommit().GetSubscriber())
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
		if errors.Is(err, errs.Stale) {
			_ = told(ctx) // so that the writer, which opens the file again, finds what won
		} else if !errors.Is(err, errDiscarded) && !r.GetRecover() {
			d.s.log.WarnContext(ctx, "a file was not written", "path", string(r.GetPath()), "err", err)
		}
		d.uncertain = x.uncertain
		return outcome{err: d.salvage(err, data, true)}
	}
	t := r.to.ticket(x.info.Tag, x.info.Size)
	// An append that an earlier run has stored may have gone behind another base.
	if x.lost == nil && x.c.size == t.Length && !(r.GetAppend() && d.adopted) {
		if err := d.cache(ctx, x.r, x.c, t); err != nil {
			d.s.log.DebugContext(ctx, "a written file is not cached", "path", t.Path, "err", err)
		}
	}
	o.entry, o.err = entryOf(r, x.info, t)
	if err := told(ctx); err != nil {
		d.s.log.WarnContext(ctx, "the leader was not told of a written file", "path", string(r.GetPath()), "err", err)
		o.err = errs.E(errs.Unavailable, "", "", fmt.Errorf("the under-store has the file, but readers may not see it yet: %w", err))
	} else if notKept != nil {
		o.err = fmt.Errorf("the under-store has the file, but its mode and time were not stored: %w", notKept)
	}
	return o
}

// replace puts the file into the under-store.
func (d *draft) replace(ctx context.Context, r request, data []byte) (*replacement, error) {
	d.tidy(ctx)
	defer d.watchCommit()()
	x := &replacement{d: d, r: r, over: string(r.GetTag())}
	if x.c, x.lost = d.content(r, data); x.lost == nil {
		x.c.creates = x.over == ufs.Absent
	}
	// The last run may have stored it, unless the draft was begun in this one.
	x.uncertain = r.GetCommit().GetRepeated() && (x.lost != nil || x.c.file == nil || d.adopted)
	if attr.IsPrivate(r.version().Attr.Mode) { // so that it is never open to others
		if err := d.keepAttr(ctx, r, &ufs.Info{}, false); err != nil {
			return x, err
		}
	}
	return x, d.s.withStore(ctx, r.to.Mount.GetId(), func(s store) error {
		x.s = s
		return x.run(ctx)
	})
}

// keepAttr has the attribute index of a bucket keep the attributes of a version, and adds them to it.
func (d *draft) keepAttr(ctx context.Context, r request, info *ufs.Info, created bool) error {
	m, change := r.to.Mount, r.version().Attr
	hasLines := m.GetIndexed() || m.GetOptions()[ufs.OptionIndex] != ""
	if change.IsZero() && !hasLines || m.GetWriteBack() || !ufs.IndexesAttr(m.GetUri(), m.GetOptions()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	reply, err := d.s.host.KeepAttributes(ctx, &api.KeepAttributesRequest{
		Path: r.GetPath(), Attr: r.GetCommit().GetAttr(), Tag: []byte(info.Tag), Created: created,
	})
	if info.Attr = wire.ToAttr(reply.GetAttr()); change.MTime != nil {
		info.MTime = *change.MTime
	}
	return err
}

func (d *draft) content(r request, data []byte) (*content, error) {
	if r.GetNumber() == 0 && d.revived == nil {
		d.s.metrics.written.Add(int64(len(data)))
		return &content{size: int64(len(data)), memory: data}, nil
	}
	if err := d.has(r.GetNumber()); err != nil {
		return nil, err
	}
	return contentOf(d.file, r.GetCommit().GetPieces())
}

// cache has the version cached that was just stored.
func (d *draft) cache(ctx context.Context, r request, c *content, t *block.Ticket) error {
	wanted := func(e block.Extent) bool { return c.size <= cacheWholeUpTo || c.written(e) }
	if t.Unsettled {
		if wanted(block.Extent{Length: c.size}) {
			d.s.host.LoadLater(t)
		}
		return nil
	}
	if c.plain() {
		if name, crcs, ok := c.file.Freeze(); ok {
			if err := d.s.host.Adopt(ctx, t, name, crcs); !errors.Is(err, errs.Unsupported) {
				return err
			}
		}
	}
	base := d.s.host.Reader(ctx, r.base(), true)
	return d.s.host.Fill(ctx, t, ReaderFunc(func(p []byte, off int64) error {
		if !wanted(block.Extent{Offset: off, Length: int64(len(p))}) {
			return errs.NotCached
		}
		if err := c.read(p, off, base); !errors.Is(err, durable.ErrFreed) {
			return err
		}
		return errs.NotCached
	}))
}

// entryOf describes the new version as a master would.
func entryOf(r request, info ufs.Info, t *block.Ticket) (_ *api.Entry, err error) {
	options := r.to.Mount.GetOptions()
	e := &api.Entry{
		Path: r.GetPath(), Type: api.FileType_FILE_TYPE_FILE, Size: t.Length, Tag: []byte(t.Tag), FileId: t.FileID[:],
		BlockSize: t.BlockSize, MountId: t.MountID, Spread: options[ufs.OptionPlacement] == ufs.PlacementSpread,
		Writable: true, Attr: wire.FromAttr(info.Attr), StrictAttr: options[ufs.OptionAttributes] == ufs.AttributesStrict,
	}
	e.MtimeMs, e.MtimeRest = wire.MTime(info.MTime)
	e.Ticket, err = t.AppendBinary(nil)
	return e, err
}
