package copier

import (
	"context"
	"maps"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

var errUnsettled = errs.Errorf(errs.Busy, "it was changed a moment ago, or is open for writing").WithHint("copy it when it is no longer written")

// file is the copy of one file.
type file struct {
	s          *Service
	job        string
	pace       *admit.Job
	verify     bool
	ignoreETag bool
	progress   func(bytes int64)

	// The source. A manifest has no ticket and no mount.
	size   int64
	read   func(ctx context.Context, p []byte, offset int64) error
	item   *api.CopyItem
	ticket *block.Ticket
	from   *api.UFSMount
	label  label
	began  time.Time

	target  *api.CopyTarget
	to      *api.UFSMount
	written bool // by this job
}

func kindOf(m *api.UFSMount) ufskind.Kind { return ufskind.Of(m.GetUri()) }

// toBucket reports whether the target is written to an object store at once.
func (f *file) toBucket() bool { return !kindOf(f.to).FileSystem && !f.target.GetTree() }

func (f *file) copyItem(ctx context.Context, item *api.CopyItem) error {
	t, err := block.ParseTicket(item.GetTicket())
	switch {
	case err != nil:
		return errs.E(errs.Invalid, "", "", err)
	case t.Unsettled:
		return errUnsettled
	}
	if f.from, err = f.s.cfg.Source(ctx, t.MountID); err != nil {
		return err
	}
	f.item, f.ticket, f.size, f.label = item, t, t.Length, newLabel(f.job, t.Tag, t.Length, item.GetModifiedNs())
	f.began = time.Now()
	f.read = func(ctx context.Context, p []byte, offset int64) error { return f.s.readAt(ctx, t, p, offset) }
	return f.copy(ctx)
}

func (f *file) copy(ctx context.Context) (err error) {
	if f.to, err = f.s.cfg.Target(ctx, f.target.GetMountId(), f.target.GetTree()); err != nil {
		return err
	}
	over := ufs.Absent
	if len(f.target.GetOld()) > 0 {
		old, err := block.ParseTicket(f.target.GetOld())
		if err != nil {
			return errs.E(errs.Invalid, "", "", err)
		}
		if same, err := f.unchanged(ctx, old); same || err != nil {
			return err
		}
		if err := f.checkReplaceable(ctx, old); err != nil {
			return err
		}
		over = old.Tag
	}
	return f.write(ctx, over)
}

// checkReplaceable is errs.Exists if the leader has to back up the old file first. What this job has
// written itself would replace the backup of the version before.
func (f *file) checkReplaceable(ctx context.Context, old *block.Ticket) error {
	if !f.target.GetKeepOld() {
		return nil
	}
	if found, err := f.s.labelOf(ctx, old, f.target.GetTree()); err != nil || found.job == f.label.job {
		return err
	}
	return errs.Errorf(errs.Exists, "the target has another version")
}

// unchanged reports whether the target is a copy of the source already. Where the target keeps
// times, the leader has compared those.
func (f *file) unchanged(ctx context.Context, old *block.Ticket) (bool, error) {
	if f.target.GetDiffers() && f.target.OldMtimeNs == nil || old.Length != f.size {
		return false, nil
	}
	found, err := f.s.labelOf(ctx, old, f.target.GetTree())
	same := found.version == f.label.version
	if found.version == "" && f.ticket != nil { // somebody else has put it there
		same = !f.toBucket() || kindOf(f.from).MD5Tags && kindOf(f.to).MD5Tags && old.Tag == f.ticket.Tag && isMD5(old.Tag)
	}
	if same && err == nil && f.target.GetDiffers() {
		same, err = f.hasTime(ctx, time.Unix(0, f.target.GetOldMtimeNs()))
	}
	if same && err == nil && f.verify {
		same, err = f.sameBytes(ctx, old)
	}
	f.written = same && err == nil && found.job == f.label.job // under an earlier leader, or with a result that was lost
	return same, err
}

func (s *Service) labelOf(ctx context.Context, t *block.Ticket, tree bool) (label, error) {
	if tree {
		m, err := s.cfg.Origin.Describe(ctx, t, objmeta.Query{Age: time.Minute})
		return parseLabel(maps.Collect(m.Headers())[labelHeader]), err
	}
	var id string
	err := s.withWriter(ctx, t.MountID, func(w ufs.Writer, _ ufs.Store) error {
		info, draft, err := w.Current(ctx, t.Path)
		if id = draft; err != nil {
			return err
		}
		return ufs.CheckVersion(info.Tag, t.Tag)
	})
	return parseLabel(id), err
}

// write copies the bytes in place of the version over.
func (f *file) write(ctx context.Context, over string) error {
	// A restore checks the bytes by the label. Reading twice is cheap only on this side.
	if f.size > maxWhole && kindOf(f.from).CheapReads && f.to.GetUri() != ufs.NativeURI {
		crc, err := f.s.crcOf(ctx, f.ticket, nil)
		if f.label.crc = &crc; err != nil {
			return err
		}
	}
	parts := f.readParts(ctx)
	defer parts.close()
	first, err := parts.peek() // its response has the source's metadata
	if err != nil {
		return err
	}
	headers, err := f.describe(ctx, parts)
	if err != nil {
		return err
	}
	if parts.count == 1 {
		f.label.crc = new(first.crc)
	}
	d := f.draft(headers)
	var made *block.Ticket
	if f.target.GetTree() {
		made, err = f.writeToTree(ctx, d, parts)
	} else {
		made, err = f.writeToStore(ctx, d, over, parts)
	}
	if f.written = f.written || err == nil; err != nil {
		return err
	}
	return f.confirm(ctx, made, parts)
}

// describe tells parts what the source's bytes must match, and returns its headers.
func (f *file) describe(ctx context.Context, parts *parts) (map[string]string, error) {
	if f.ticket == nil {
		return map[string]string{}, nil
	}
	large, recorded := f.size > maxWhole, f.item.GetRecorded()
	m, err := f.sourceMetadata(ctx, large && !recorded)
	if err != nil {
		return nil, err
	}
	headers := maps.Collect(m.Headers())
	if parts.want = checksumIn(headers); parts.want == nil {
		parts.want = f.etagChecksum(ctx, headers)
	}
	if parts.want == nil && recorded {
		found, err := f.s.labelOf(ctx, f.ticket, false)
		if err != nil {
			return nil, err
		}
		if found.crc != nil {
			parts.want, f.label.crc = crcChecksum("CRC32C of its own source", *found.crc), found.crc
		}
	}
	if parts.want == nil && f.label.crc != nil {
		parts.want = crcChecksum("CRC32C of an earlier read", *f.label.crc)
	}
	return headers, nil
}

// stream passes the bytes e of a version to use, page by page.
func (s *Service) stream(ctx context.Context, t *block.Ticket, e block.Extent, use origin.SinkFunc) error {
	if e.IsEmpty() {
		return nil
	}
	_, err := s.cfg.Origin.Read(ctx, origin.Request{Ticket: t, Extent: e, Priority: admit.NewSharedPriority(admit.Load)}, use)
	return err
}

func (s *Service) readAt(ctx context.Context, t *block.Ticket, p []byte, offset int64) error {
	return s.stream(ctx, t, block.Extent{Offset: offset, Length: int64(len(p))}, func(at int64, data []byte) error {
		copy(p[at-offset:], data)
		return nil
	})
}
