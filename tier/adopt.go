package tier

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/vfs"
)

// Adopt caches f by renaming the local file at path, which has all of its bytes, instead
// of copying it. crcs are the checksums of its pages. The file lies below a cache
// directory, nobody writes it any more, and no sync of it has failed. It need not be on
// the disk yet. Descriptors that are still open can read on; the file is not evicted
// until they are closed.
//
// Errors: Unsupported if the file has to be copied by Fill, because it is on another
// file system, belongs in another directory, or is cached in part already. Invalid if
// the file or crcs do not have the length of f. Otherwise those of Reserve and Fill.
// After an error the file is still at path, unless the disk has failed.
func (s *Store) Adopt(ctx context.Context, f File, path string, crcs []uint32) error {
	if ctx.Err() != nil {
		return errs.Wrap(context.Cause(ctx), "adopt", f.Path)
	}
	h, err := s.Acquire(f, f.Geometry().Whole())
	if err != nil {
		return err
	}
	defer h.Release()
	if int64(len(crcs)) != h.end {
		return errs.E(errs.Invalid, "adopt", f.Path, fmt.Errorf("%d checksums for %d pages", len(crcs), h.end))
	}
	r := &Reservation{s: s, p: h.p, end: h.end}
	r.pin()
	defer r.Release()
	err = r.chargeAbove(path)
	if err == nil {
		err = r.takeFile(path, crcs)
	}
	if err != nil {
		if errors.Is(err, errs.NoSpace) {
			s.stats.noSpace.Add(1)
		}
		return errs.Wrap(err, "adopt", f.Path)
	}
	s.stats.filledPages.Add(h.end)
	s.stats.filledBytes.Add(f.Length)
	for i := range uint32(f.Geometry().Blocks()) {
		s.notifyOne(f.ID, i)
	}
	if r.d.unsynced.Load() >= checkBytes {
		s.upkeepSoon()
	}
	return nil
}

func errMustCopy(why string) error { return fmt.Errorf("%w: %s", errs.Unsupported, why) }

// chargeAbove reserves space in the cache directory that path lies in.
func (r *Reservation) chargeAbove(path string) error {
	dirs := r.s.current()
	i := slices.IndexFunc(dirs, func(d *dir) bool {
		return d.failure() == nil && nspath.StrictlyWithin(filepath.Clean(path), d.root)
	})
	switch {
	case i < 0:
		return errMustCopy("it is in no cache directory that is in service")
	case r.end == 0:
		return errMustCopy("an empty file has no pages")
	}
	if err := r.obey(); err != nil {
		return err
	}
	d := dirs[i]
	if len(dirs) > 1 && !r.suits(d) {
		return errMustCopy("it belongs in another cache directory")
	}
	return r.chargeTo(d, d.spaceFor(nil))
}

// suits reports whether the file may stay in d although there are other directories. A
// faster one is no reason for a copy: the file moves there if it is read often.
func (r *Reservation) suits(d *dir) bool {
	if z := r.pinnedBy; z != nil {
		if m := Medium(z.Medium); r.s.HasMedium(m) && m != d.cfg.Medium || d.pinnedBytes()+r.p.length > d.pinLimit() {
			return false
		}
	}
	if fitting := r.s.withSpace(r.p.length); len(fitting) > 0 {
		return slices.Contains(fitting, d)
	}
	return slices.Index(r.s.forEviction(r.p.length), d) == 0
}

// takeFile makes the file at path the backing file, records its pages and shows them.
// The part is locked throughout, so that no fill writes into the file or punches it.
func (r *Reservation) takeFile(path string, crcs []uint32) error {
	d, p := r.d, r.p
	d.gate.RLock()
	defer d.gate.RUnlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case r.s.closed.Load():
		return errClosed("", "")
	case d.failure() != nil:
		return d.failure()
	case p.has(partDead):
		return fmt.Errorf("%w: the file was dropped meanwhile", errs.NoSpace)
	case p.has(partCreated) || r.inodes == 0 || d.copies.has(p.id):
		return errMustCopy("some of it is cached already")
	}
	syncFailures := d.unproven.syncFailures.Load()
	file, err := d.fs.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err = r.checkFile(file); err == nil {
		err = d.moveIn(p, path, crcs)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	p.flags |= partCreated | partLogged
	r.inodes--
	d.leaves.grow(leafOf(p.id), 1)
	d.unsynced.Add(p.length)
	f := d.keepOpen(p, file)
	for page := range r.end {
		cost := d.fillCost(p.unitOf(page), page)
		r.left -= cost
		r.show(f, page, crcs[page], cost, syncFailures)
	}
	return nil
}

// checkFile refuses a file that cannot be the backing file. p.mu is held.
func (r *Reservation) checkFile(file vfs.File) error {
	fi, err := file.Stat()
	switch {
	case err != nil:
		return err
	case fi.Size() != r.p.length:
		return fmt.Errorf("%w: the local file has %d bytes, not %d", errs.Invalid, fi.Size(), r.p.length)
	case vfs.Allocated(fi) > r.left:
		return errMustCopy("it takes more space on the disk than its pages do")
	}
	// A sync of the directory that failed while the file was written knew nothing of it.
	return vfs.LostWrite(file)
}

// moveIn gives the file at path the name of p's backing file, and records all its pages.
// If the process ends between the two, the next start removes the file. p.mu is held.
func (d *dir) moveIn(p *part, path string, crcs []uint32) error {
	if p.serial == 0 {
		p.serial = d.store.serial.Add(1)
	}
	frames, page := appendPart(nil, p), int64(0)
	for ofBlock := range slices.Chunk(crcs, int(p.blockPages)) {
		frames = appendPages(frames, p, page, ofBlock, 0)
		page += int64(len(ofBlock))
	}
	if int64(len(frames)) > d.index.Left() {
		return errMustCopy("the index has no space for all of its records at once")
	}
	name := d.partName(p.id)
	// A leftover of that name stays charged while somebody has it open.
	if err := d.held.discard(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d.wrap("", p, err)
	}
	err := d.fs.Rename(path, name)
	if errors.Is(err, fs.ErrNotExist) {
		if err = d.makeLeaf(filepath.Dir(name)); err == nil {
			err = d.fs.Rename(path, name)
		}
	}
	switch {
	case errors.Is(err, syscall.EXDEV):
		return errMustCopy("it is on another file system")
	case err != nil:
		return d.wrap("", p, err)
	}
	if err := d.index.Append(frames); err != nil {
		d.unknown.Store(true) // in case the file stays
		return d.wrap("", p, errors.Join(err, d.fs.Rename(name, path)))
	}
	return nil
}
