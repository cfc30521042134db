package hdfsfs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"strings"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// Rename implements ufs.Writer. What is renamed keeps its attributes.
func (s *Store) Rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	info, err := s.rename(ctx, from, to, over)
	return info, s.failChange("rename "+s.uri(from.Path)+" to", to.Path, err)
}

func (s *Store) rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (info ufs.Info, err error) {
	if err := cmp.Or(ufs.CheckRename(s.writable, from, to.Path), s.checkChange(from.Path), s.checkChange(to.Path)); err != nil {
		return info, err
	}
	st, err := s.status(ctx, from.Path, extras{located: true})
	if err := cmp.Or(err, ufs.CheckVersion(tagOf(st), from.Tag)); err != nil {
		return info, err
	}
	switch {
	case from.Path == to.Path && over == ufs.Absent:
		return info, ufs.NameTaken()
	case from.Path == to.Path:
		return s.describe(ctx, to.Path, st)
	case over == ufs.Absent:
		if _, err := s.makeParent(ctx, to.Path, to.Attr); err != nil {
			return info, err
		}
	}
	err = s.emptying(ctx, to.Path, func() (err error) {
		info, err = s.move(ctx, from.Path, st, to.Path, over)
		return err
	})
	if err == nil && info.Type == ufs.File {
		// By its ID, since the name may be that of another file by now.
		s.stamp(ctx, inodePath(st), to.ID)
	}
	return info, err
}

// move renames what st describes, in place of the version over. After a lost answer only
// its ID under the new name proves success; without that, a file's error is ufs.ErrUnconfirmed.
func (s *Store) move(ctx context.Context, from string, st *hdfs.FileStatus, to, over string) (ufs.Info, error) {
	const fieldOverwrite = 3
	info, err := s.describe(ctx, from, st)
	if err != nil {
		return ufs.Info{}, err
	}
	info.Path = to
	var more extras
	var files []string
	if over == ufs.Absent {
		more = extras{method: "rename2", fields: varintField(fieldOverwrite, 0)}
	} else {
		files = append(files, to)
	}
	if !ufs.IsTemp(from) {
		files = append(files, from)
	}
	lost := false // a request got no final answer
	err = s.locked(ctx, files, func(held func() error) error {
		return s.nameNode.call(ctx, ufs.OpCopy, more, func(c *hdfs.Client) error {
			there, err := statusOf(c, s.path(to))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			if lost && there.GetFileId() == st.GetFileId() {
				return nil
			}
			source, err := statusOf(c, s.path(from))
			if lost && err == nil && source.GetFileId() != st.GetFileId() {
				return ufs.ErrOvertaken
			}
			if err := cmp.Or(err, ufs.CheckVersion(tagOf(source), info.Tag), mayReplace(there, info.Type, over), held()); err != nil {
				return err
			}
			if err = c.Rename(s.path(from), s.path(to)); errors.Is(err, fs.ErrExist) && over == ufs.Absent {
				return ufs.NameTaken()
			}
			lost = lost || err != nil && !isRefusal(err)
			return err
		})
	})
	switch {
	case err == nil:
		return info, nil
	case lost:
		err = afterLoss(err, info.Type)
	}
	return ufs.Info{}, err
}

// afterLoss returns the error of a move that has failed after a lost answer.
func afterLoss(err error, moved ufs.Type) error {
	if errors.Is(err, fs.ErrNotExist) { // it has neither name
		err = ufs.ErrOvertaken
	}
	if moved == ufs.Dir { // such as one above a file that is yet to be written
		return err
	}
	return backend.Unconfirmed(err)
}

// isRefusal reports whether an error proves that a change was not made. An exception that we
// do not know does not: it may be that of a Router which has lost the NameNode's answer.
func isRefusal(err error) bool {
	return !isTransient(err) && (kindOfChange(err) != errs.Unknown || !errors.As(err, new(hdfs.Error)))
}

// mayReplace checks the condition of a rename on what is there, which may be nil.
func mayReplace(there *hdfs.FileStatus, by ufs.Type, over string) error {
	switch {
	case there != nil && over == ufs.Absent:
		return ufs.NameTaken()
	case by == ufs.Dir && tagOf(there) != ufs.Absent:
		return errs.E(errs.NotDir, "", "", nil)
	case by == ufs.Dir:
		return nil
	case there != nil && there.GetFileType() == isDir:
		return errs.E(errs.IsDir, "", "", nil)
	default:
		return ufs.CheckVersion(tagOf(there), over)
	}
}

// Remove implements ufs.Writer. Nothing goes to Hadoop's trash.
func (s *Store) Remove(ctx context.Context, what ufs.Info, _ bool) error {
	err := s.checkChange(what.Path)
	if err == nil {
		err = s.emptying(ctx, what.Path, func() error { return s.remove(ctx, what) })
	}
	return s.failChange("remove", what.Path, err)
}

func (s *Store) remove(ctx context.Context, what ufs.Info) error {
	var sentFor uint64
	return s.locked(ctx, []string{what.Path}, func(held func() error) error {
		return s.nameNode.call(ctx, ufs.OpDelete, extras{}, func(c *hdfs.Client) error {
			st, err := statusOf(c, s.path(what.Path))
			if sentFor != 0 && st.GetFileId() != sentFor && (err == nil || errors.Is(err, fs.ErrNotExist)) {
				return nil // the answer was lost
			}
			if err := cmp.Or(err, ufs.CheckVersion(tagOf(st), what.Tag), held()); err != nil {
				return err
			}
			sentFor = st.GetFileId()
			return c.Remove(s.path(what.Path))
		})
	})
}

// emptying calls do, which needs dir empty, and once more if that held only temporary
// files that nobody writes any more.
func (s *Store) emptying(ctx context.Context, dir string, do func() error) error {
	if err := do(); kindOfChange(err) != errs.NotEmpty {
		return err
	}
	entries, err := s.list(ctx, dir, "")
	if err != nil {
		return err
	}
	for _, st := range entries {
		if !ufs.IsTemp(string(st.GetPath())) {
			return errs.NotEmpty
		}
	}
	for _, st := range entries {
		name := string(st.GetPath())
		path := ufs.Join(dir, name)
		if st.GetLocations().GetUnderConstruction() && !strings.HasPrefix(name, lockPrefix) && s.isLeased(ctx, path) {
			return errs.NotEmpty
		}
		if err := s.unlink(ctx, path); err != nil {
			return err
		}
	}
	return do()
}

// isLeased reports whether the writer of an open file was alive within the last minute,
// which the NameNode tells whoever wants to append to it.
func (s *Store) isLeased(ctx context.Context, path string) bool {
	err := s.nameNode.call(ctx, ufs.OpHead, extras{}, func(c *hdfs.Client) error {
		_, err := c.Append(s.path(path)) // removing it closes it
		return err
	})
	return kindOfChange(err) == errs.Busy
}

// Mkdir implements ufs.Writer.
func (s *Store) Mkdir(ctx context.Context, path string, c attr.Change) (info ufs.Info, err error) {
	if s.writable && path == "" {
		err = errs.Exists
	}
	if err = cmp.Or(err, s.checkChange(path), ufs.CheckXattrs(c.Xattrs)); err == nil {
		info, err = s.mkdir(ctx, path, c)
	}
	return info, s.failChange("make directory", path, err)
}

// mkdir renames a hidden directory, since HDFS's own call succeeds for all who make one
// at the same time.
func (s *Store) mkdir(ctx context.Context, path string, c attr.Change) (info ufs.Info, err error) {
	if c.Mode, err = s.prepare(ctx, path, c, 0o777); err != nil {
		return info, err
	}
	if _, err := s.status(ctx, path, extras{}); !errors.Is(err, fs.ErrNotExist) {
		return info, cmp.Or(err, error(errs.Exists))
	}
	dir, _ := ufs.Split(path)
	tmp := ufs.Join(dir, ufs.TempPrefix+rand.Text())
	defer func() {
		if err != nil {
			s.discard(ctx, tmp, 0)
		}
	}()
	err = s.nameNode.call(ctx, ufs.OpPut, extras{}, func(c *hdfs.Client) error { return c.Mkdir(s.path(tmp), 0o755) })
	if err != nil && !errors.Is(err, fs.ErrExist) { // as it does after a lost answer
		return info, err
	}
	st, err := s.apply(ctx, tmp, wanted{Change: c, isNew: true})
	if err != nil {
		return info, err
	}
	if info, err = s.move(ctx, tmp, st, path, ufs.Absent); errors.Is(err, errs.Stale) {
		err = errs.Exists
	}
	return info, err
}

// prepare makes the directories above something new, and returns its mode; see firstMode.
func (s *Store) prepare(ctx context.Context, path string, c attr.Change, full uint32) (mode *uint32, err error) {
	parent, err := s.makeParent(ctx, path, c)
	if err != nil {
		return nil, err
	}
	return s.firstMode(ctx, path, parent, c.Mode, full)
}

// makeParent makes the directories between the root and path, with the owner that c names,
// and describes the last.
func (s *Store) makeParent(ctx context.Context, path string, c attr.Change) (*hdfs.FileStatus, error) {
	dir, _ := ufs.Split(path)
	st, err := s.status(ctx, dir, extras{})
	if dir != "" && errors.Is(err, fs.ErrNotExist) {
		if _, err = s.mkdir(ctx, dir, attr.Change{UID: c.UID, GID: c.GID}); err == nil || errors.Is(err, errs.Exists) {
			st, err = s.status(ctx, dir, extras{})
		}
	}
	if err == nil && st.GetFileType() != isDir {
		err = errs.NotDir
	}
	return st, err
}
