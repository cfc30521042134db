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
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	// maxRaces bounds how often a commit loses against other writers, and maxUploads how
	// often it sends all parts.
	maxRaces   = 64
	maxUploads = 4
	// cacheWholeUpTo is the size up to which a changed file is cached anew with what it has
	// of its base. Of a longer one only what was written is, or each fsync would copy it.
	cacheWholeUpTo = 64 << 20
)

var errReplaced = errs.E(errs.Stale, "", "", errors.New("somebody else has replaced or removed the file, so this change was not stored")).
	WithHint("open the file again and repeat the change")

var errMemoryHeld = errs.E(errs.Unavailable, "", "", fmt.Errorf("the worker holds %d small files for an under-store that hangs, and takes no more", maxInMemory)).
	WithHint("check the disks and file servers that it writes to")

// commit begins the commit of a draft, unless it has begun, and waits a moment for its end.
func (s *Service) commit(ctx context.Context, r request, data []byte) (*api.Entry, error) {
	wanted := time.Until(time.UnixMilli(r.GetCommit().GetUntilMs()))
	if wanted <= 0 {
		return nil, errPending // a writer who is still there learns the time from the reply
	}
	d, err := s.find(r.GetId(), true)
	if err != nil {
		if o, ok := s.outcomes.Get(r.GetId()); ok {
			return o.entry, o.err
		}
		return nil, err
	}
	d.wanted.in(wanted)
	pause := min(answerWithin, wanted/4)
	if !d.ending.Load() && !d.beginCommit(r, data) {
		pause = roomPause
	}
	givenUp := d.givenUp()
	moment := time.NewTimer(pause)
	defer moment.Stop()
	select {
	case <-d.done:
	case <-moment.C:
	case <-ctx.Done():
		return nil, errPending
	}
	select {
	case <-d.done: // it counts first: a commit that has succeeded is given up afterwards, too
		return d.entry, d.err
	default:
		// A system call on a disk or a file server that hangs does not end with its context.
		return nil, cmp.Or(givenUp, errPending)
	}
}

// beginCommit reports whether it has begun the commit.
func (d *draft) beginCommit(r request, data []byte) bool {
	kept, release, ok := d.s.keep(data)
	if !ok {
		if d.s.hung.Load() >= maxInMemory {
			d.cancel(errMemoryHeld)
		}
		return false
	}
	began := time.Now()
	ok = d.end(func() outcome {
		defer release()
		d.inMemory.Store(len(kept) > 0)
		defer d.inMemory.Store(false)
		entry, err := d.commit(d.life, r, kept)
		d.s.metrics.committed(err, time.Since(began))
		if err != nil && !errors.Is(err, errs.Stale) && !errors.Is(err, errDiscarded) {
			d.s.log.Warn("a file was not written", "path", string(r.GetPath()), "err", err)
		}
		return outcome{entry, err}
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
func (d *draft) commit(ctx context.Context, r request, data []byte) (*api.Entry, error) {
	d.tidy(ctx)
	d.stalls.in(d.s.stall)
	d.committing.Store(true)
	var info ufs.Info
	c, lost := d.content(r, data)
	err := d.s.withStore(ctx, r.to.Mount.GetId(), func(s store) (err error) {
		// The last run may have stored it, unless the draft was begun in this one.
		if r.GetCommit().GetRepeated() && (lost != nil || c.file == nil || d.leftover != nil) {
			var by string
			if info, by, err = current(ctx, s, r); err != nil || by == d.id {
				return err
			}
			if info.Tag != string(r.GetTag()) {
				return ufs.ErrOvertaken
			}
		}
		if lost != nil {
			return lost
		}
		info, err = d.replace(ctx, s, r, c)
		return err
	})
	d.committing.Store(false)
	// Also after a failure: a request may have arrived, or have met a version that is news.
	told := d.s.teller.tell(string(r.GetPath()))
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	t := r.to.ticket(info.Tag, info.Size)
	if lost == nil && c.size == t.Length {
		if err := d.cache(ctx, r, c, t); err != nil {
			d.s.log.DebugContext(ctx, "a written file is not cached", "path", t.Path, "err", err)
		}
	}
	if err := told(ctx); err != nil {
		return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("the under-store has the file, but readers may not see it yet: %w", err))
	}
	return entryOf(r, info, t)
}

func (d *draft) content(r request, data []byte) (*content, error) {
	if r.GetNumber() == 0 {
		d.s.metrics.written.Add(float64(len(data)))
		return &content{size: int64(len(data)), memory: data}, nil
	}
	if err := d.has(r.GetNumber()); err != nil {
		return nil, err
	}
	return contentOf(d.file, r.GetCommit().GetPieces())
}

// current is Writer.Current for which no file is no error, but has the tag ufs.Absent.
func current(ctx context.Context, s store, r request) (info ufs.Info, by string, err error) {
	if info, by, err = s.Current(ctx, r.to.Path); errors.Is(err, errs.NotFound) {
		return ufs.Info{Tag: ufs.Absent}, "", nil
	}
	return info, by, err
}

// replace makes the content the file. Unless the commit is strict, it does so in place of
// whatever is there.
func (d *draft) replace(ctx context.Context, s store, r request, c *content) (ufs.Info, error) {
	over, uploads := string(r.GetTag()), 1
	pauses := wait.Doubling(time.Millisecond, time.Second/4, 1)
	for range maxRaces {
		info, failed := d.store(ctx, s, r, c, over)
		uploadLost := errors.Is(failed, ufs.ErrUploadLost)
		if !uploadLost && !errors.Is(failed, errs.Stale) && !errors.Is(failed, errs.NotFound) {
			return info, failed
		}
		if err := wait.For(ctx, pauses.NextBackOff()); err != nil {
			return info, err
		}
		info, by, err := current(ctx, s, r)
		switch {
		case err != nil, by == d.id:
			return info, err
		case r.GetCommit().GetStrict() && (info.Tag != over || !uploadLost):
			return info, errReplaced
		case uploadLost && uploads == maxUploads:
			return info, failed
		case uploadLost:
			d.parts.abort(ctx)
			uploads++
		}
		over = info.Tag
	}
	return ufs.Info{}, errs.E(errs.Unavailable, "", "", fmt.Errorf("the under-store has said %d times in a row that the file has just changed", maxRaces))
}

// store makes one attempt, on the condition that the file has the version over.
func (d *draft) store(ctx context.Context, s store, r request, c *content, over string) (info ufs.Info, err error) {
	if s.parts != nil && c.size >= smallPart {
		return d.parts.complete(ctx, s, r, c, over)
	}
	d.parts.stop() // of a file that was longer; a part that is cut off could outlast the abort
	err = d.inTurn(ctx, s, func() error {
		info, err = s.Put(ctx, r.version(), over, d.body(r, c, block.Extent{Length: c.size}), c.size)
		return err
	})
	return info, err
}

// cache has the version cached that was just stored.
func (d *draft) cache(ctx context.Context, r request, c *content, t *block.Ticket) error {
	wanted := func(e block.Extent) bool { return c.size <= cacheWholeUpTo || !c.plain() || c.file.Written(e) }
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
		return c.read(p, off, base)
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
