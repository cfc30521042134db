package localfs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/ufs"
)

var _ ufs.Writer = (*Store)(nil)

const (
	copySize  = 256 << 10 // what is read from a body at once
	flushSize = 16 << 20  // what is handed to the disk at once
)

// Put implements ufs.Writer. It writes the file that a symbolic link leads to, and
// replaces a link that leads to nothing below the root.
func (s *Store) Put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	refusal := cmp.Or(ufs.CheckChange(s.writable, d.Path), ufs.CheckXattrs(d.Attr.Xattrs))
	return s.change(ctx, "write", ufs.OpPut, d.Path, refusal, func(t *tree) (ufs.Info, error) {
		return s.put(ctx, t, d, over, body, size)
	})
}

// destination opens the place of d by find. Directories are made only for a new name.
func (t *tree) destination(d ufs.Draft, over string, find func(string) (place, error)) (place, error) {
	if over == ufs.Absent {
		return t.making(d.Path, d.Attr, find)
	}
	p, err := find(d.Path)
	if errors.Is(err, unix.ENOENT) {
		err = ufs.CheckVersion(ufs.Absent, over)
	}
	return p, err
}

func (s *Store) put(ctx context.Context, t *tree, d ufs.Draft, over string, body io.ReaderAt, size int64) (info ufs.Info, err error) {
	name, err := d.TempName()
	if err != nil {
		return info, err
	}
	p, err := t.destination(d, over, t.target)
	if err != nil {
		return info, err
	}
	defer p.close()
	old, err := p.holds(over)
	if err != nil {
		return info, err
	}
	c := d.Attr
	if old.is(unix.S_IFREG) && d.Appends {
		info, err = s.inPlace(ctx, t, p, d, over, func(file *os.File) error { return appendTo(file, d, body, old.size, size) })
		if !errors.Is(err, errReplaceIt) {
			return info, err
		}
	}
	if old.is(unix.S_IFREG) {
		if c, err = p.inherit(old, c); err != nil {
			return info, err
		}
	}
	tmp, err := createTemp(ctx, place{p.dir, name}, c.Mode != nil)
	if err != nil {
		return info, err
	}
	defer tmp.discard()
	if err := cmp.Or(s.fill(ctx, tmp, body, size), p.outlast(ctx)); err != nil {
		return info, err
	}
	if old.is(unix.S_IFREG) && old.links > 1 && d.SameFile { // only now, since the body may have read from the old version
		return s.inPlace(ctx, t, p, d, over, func(file *os.File) error { return overwrite(file, d, tmp, size) })
	}
	d.Attr = c
	return s.replace(ctx, t, p, d, over, tmp)
}

// replace renames a temporary file over the version over at p.
func (s *Store) replace(ctx context.Context, t *tree, p place, d ufs.Draft, over string, tmp *temp) (info ufs.Info, err error) {
	tmp.node.stamp(d.ID)
	if err := cmp.Or(tmp.node.apply(d.Attr, true), flush(int(tmp.node))); err != nil {
		return info, err
	}
	err = locked(ctx, func() error {
		if _, err := p.holds(over); err != nil {
			return err
		}
		if !tmp.isThere() {
			return errs.E(errs.Unavailable, "", "", errors.New("the temporary file was removed while it was written"))
		}
		if err := move(tmp.place, p, over); err != nil {
			return err
		}
		a, err := statAt(int(tmp.node), "", fresh) // the rename has changed the tag
		info, _ = s.info(d.Path, a)
		_ = p.addACLs(info.Attr, false) // the file is written even if somebody has just removed it
		return err
	}, p)
	if err != nil {
		return info, err
	}
	if seen, err := s.describe(t, d.Path, 0); err == nil && seen.Tag == info.Tag {
		info = seen // which tells if the path is a link
	}
	return info, flush(p.dir)
}

// holds returns what is at p, which is to be the version over of a file.
func (p place) holds(over string) (attributes, error) {
	a, err := statAt(p.dir, p.name, fresh)
	switch {
	case errors.Is(err, unix.ENOENT):
		return a, ufs.CheckVersion(ufs.Absent, over)
	case err != nil:
		return a, err
	case a.is(unix.S_IFDIR):
		return a, unix.EISDIR
	case !a.is(unix.S_IFREG) && !a.is(unix.S_IFLNK):
		return a, errNeither
	}
	return a, ufs.CheckVersion(a.tag(), over)
}

// temp is a temporary file. It is locked while it is open, which tells it from one that
// a killed process left behind.
type temp struct {
	place place
	file  *os.File
	node  node
}

// createTemp replaces what an earlier attempt left at p. A private file is hidden from
// other users until it gets its mode.
func createTemp(ctx context.Context, p place, private bool) (*temp, error) {
	mode := uint32(0o666)
	if private {
		mode = 0o600
	}
	var fd int
	create := func() (err error) {
		fd, err = unix.Openat(p.dir, p.name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, mode)
		return err
	}
	err := uninterrupted(create)
	if errors.Is(err, unix.EEXIST) {
		if err = p.removeTemp(ctx); err == nil {
			err = uninterrupted(create)
		}
	}
	if err != nil {
		return nil, err
	}
	tryLock(fd, unix.LOCK_EX) // whoever has it is about to remove the file, which isThere notices
	return &temp{place: p, file: os.NewFile(uintptr(fd), p.name), node: node(fd)}, nil
}

// removeTemp removes a temporary file. A Put that still writes it fails.
func (p place) removeTemp(ctx context.Context) error {
	err := locked(ctx, func() error { return p.unlink(0) }, p)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

func (p place) unlink(flags int) error {
	return uninterrupted(func() error { return unix.Unlinkat(p.dir, p.name, flags) })
}

// isThere reports whether the file still has its temporary name.
func (t *temp) isThere() bool {
	named, err1 := statAt(t.place.dir, t.place.name, 0)
	open, err2 := statAt(int(t.node), "", 0)
	return err1 == nil && err2 == nil && named.identity == open.identity
}

// discard closes the file, and removes it unless it was renamed.
func (t *temp) discard() {
	if t.isThere() {
		_ = t.place.unlink(0) // the error that led here says more
	}
	_ = t.file.Close() // what counts was synced
}

// fill writes the body at the pace of the disk, so that the last sync is short: reads of
// the body are the caller's only sign of progress.
func (s *Store) fill(ctx context.Context, t *temp, body io.ReaderAt, size int64) error {
	buf, ok := s.buffers.Get().(*[copySize]byte)
	if !ok {
		buf = new([copySize]byte)
	}
	defer s.buffers.Put(buf)
	for offset := int64(0); offset < size; offset += copySize {
		piece := buf[:min(copySize, size-offset)]
		if err := cmp.Or(ctx.Err(), ufs.ReadBody(body, piece, offset)); err != nil {
			return err
		}
		if isZero(piece) && offset+copySize < size {
			continue // a hole stays one
		}
		if _, err := t.file.WriteAt(piece, offset); err != nil {
			return cmp.Or(errors.Unwrap(err), err) // without the temporary name
		}
		if offset > 0 && offset%flushSize == 0 {
			err := uninterrupted(func() error {
				return unix.SyncFileRange(int(t.node), 0, offset, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
			})
			if err != nil && !errors.Is(err, errors.ErrUnsupported) { // fsync would not tell it again
				return err
			}
		}
	}
	return nil
}

func isZero(p []byte) bool { return p[0] == 0 && bytes.Equal(p[1:], p[:len(p)-1]) }

// Current implements ufs.Writer.
func (s *Store) Current(ctx context.Context, path string) (ufs.Info, string, error) {
	const op = "stat"
	info, err := s.Stat(ctx, path)
	if err != nil {
		return ufs.Info{}, "", err
	}
	if info.Type == ufs.Dir {
		return ufs.Info{}, "", errs.E(errs.IsDir, op, s.uri(path), nil)
	}
	t, err := s.tree(op, path)
	if err != nil {
		return ufs.Info{}, "", err
	}
	defer t.close()
	id := t.draftOf(info)
	if id != "" { // its maker may have been killed before the name was on the disk
		err = t.flushParent(path)
	}
	return info, id, errs.Wrap(err, op, s.uri(path))
}

func (t *tree) flushParent(path string) error {
	return t.at(path, 0, func(dir int, _ string) error {
		fd, err := openat(dir, ".", unix.O_RDONLY|unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		return errors.Join(flush(fd), unix.Close(fd))
	})
}

// draftOf returns the ID of the draft that made a version, or "" if that is not known.
func (t *tree) draftOf(info ufs.Info) string {
	f, err := t.open(info.Path, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	id, _ := node(f.Fd()).xattr(ufs.DraftXattr)
	if a, err := statFrom(f, "", 0); err != nil || a.tag() != info.Tag {
		return ""
	}
	return string(id)
}

// Abandon implements ufs.Writer.
func (s *Store) Abandon(ctx context.Context, d ufs.Draft) error {
	name, err := d.TempName()
	_, err = s.change(ctx, "abandon", ufs.OpDelete, d.Path, cmp.Or(ufs.CheckChange(s.writable, d.Path), err), func(t *tree) (ufs.Info, error) {
		p, err := t.target(d.Path)
		if err != nil {
			return ufs.Info{}, err
		}
		defer p.close()
		return ufs.Info{}, place{p.dir, name}.removeTemp(ctx)
	})
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
		return nil
	}
	return err
}

// Probe implements ufs.Writer.
func (s *Store) Probe(ctx context.Context) (warnings []string, err error) {
	_, err = s.change(ctx, "try writing to", ufs.OpPut, "", ufs.CheckChange(s.writable), func(t *tree) (ufs.Info, error) {
		d := ufs.Draft{Path: ufs.TempPrefix + rand.Text(), ID: rand.Text()}
		info, err := s.put(ctx, t, d, ufs.Absent, strings.NewReader("\n"), 1)
		if err != nil {
			return info, err
		}
		if t.draftOf(info) != d.ID {
			warnings = append(warnings, "the file system keeps no extended attributes: a worker that is killed during a close cannot tell afterwards whether it succeeded")
		}
		var fs unix.Statfs_t
		if unix.Fstatfs(t.root, &fs) == nil && fs.Type == unix.NFS_SUPER_MAGIC {
			warnings = append(warnings, "NFS locks directories within one host only: of two hosts that change a file in the same moment, both may succeed")
		}
		return info, place{t.root, d.Path}.unlink(0)
	})
	return warnings, err
}
