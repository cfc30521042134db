package objstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
)

// Remove implements ufs.Writer. Some servers do not say that a file was gone already.
func (s *Store) Remove(ctx context.Context, what ufs.Info, prune bool) error {
	err := ufs.CheckChange(s.cfg.Writable, what.Path)
	if err == nil {
		err = s.remove(ctx, what, prune)
	}
	return errs.Wrap(err, "remove", s.cfg.Name(what.Path))
}

func (s *Store) remove(ctx context.Context, what ufs.Info, prune bool) error {
	dir, _ := ufs.Split(what.Path)
	return s.removing(ctx, dir, []string{what.Path}, prune, func() error {
		if what.Type != ufs.Dir {
			return s.removeFile(ctx, what, true)
		}
		defer s.kept.forget(what.Path)
		return s.removeDir(ctx, what.Path)
	})
}

// Unlink implements ufs.BatchRemover.
func (s *Store) Unlink(ctx context.Context, file ufs.Info, prune bool) error {
	dir, _ := ufs.Split(file.Path)
	err := ufs.CheckChange(s.cfg.Writable, file.Path)
	if err == nil {
		err = s.removing(ctx, dir, []string{file.Path}, prune, func() error { return s.removeFile(ctx, file, false) })
	}
	return errs.Wrap(err, "remove", s.cfg.Name(file.Path))
}

// removeFile removes a version. Where the server ignores conditions, only exact has it compared
// before the first attempt. A later attempt must not take a file that was made since.
func (s *Store) removeFile(ctx context.Context, what ufs.Info, exact bool) error {
	if what.Tag == ufs.Absent {
		return errs.E(errs.Invalid, "", "", errors.New("the version of the file is not named"))
	}
	can, err := s.bucket.Abilities(ctx, Deletes)
	if err != nil {
		return err
	}
	return s.cfg.Repeat(ctx, func() error {
		if exact {
			if _, err := s.require(ctx, can.Match, what.Path, what.Tag); err != nil {
				return err
			}
		}
		exact = true
		return s.bucket.Delete(ctx, s.cfg.Key(what.Path), can.Match.Condition(what.Tag))
	}, func() (bool, error) {
		_, _, err := s.Current(ctx, what.Path)
		if IsNoFile(err) {
			return true, nil
		}
		return false, err
	})
}

// removeDir removes all that marks an empty directory.
func (s *Store) removeDir(ctx context.Context, dir string) error {
	mark, entries, err := s.peek(ctx, dir)
	switch {
	case err != nil:
		return err
	case mark != nil && mark.Size > 0:
		return errs.E(errs.NotEmpty, "", "", fmt.Errorf("the object %q has %d bytes, which no file shows", mark.Key, mark.Size)).
			WithHint("copy or delete it with a client of the bucket")
	case entries > 0:
		if err := s.removeHiddenMarks(ctx, dir); err != nil {
			return err
		}
	case mark == nil:
		return errs.NotFound
	}
	// Marks of other tools would turn into a file, or keep the directory above from being empty.
	for _, path := range []string{dir, dir + FolderMark} {
		p, err := s.bucket.List(ctx, Query{Prefix: s.cfg.Key(path), Delimited: true, Most: 1})
		if err == nil && len(p.Objects) > 0 && p.Objects[0].Key == s.cfg.Key(path) && p.Objects[0].Size == 0 {
			if err := s.removeMark(ctx, &p.Objects[0]); err != nil {
				return err
			}
		}
	}
	if mark == nil {
		return nil
	}
	return s.removeMark(ctx, mark)
}

// removeHiddenMarks empties a directory that has nothing but Hadoop's marks of empty
// directories. No list shows these, so nobody else could remove them. Otherwise it is
// errs.NotEmpty.
func (s *Store) removeHiddenMarks(ctx context.Context, dir string) error {
	const keysAtOnce = 100
	in := Query{Prefix: s.cfg.DirKey(dir), Delimited: true, Most: keysAtOnce}
	for {
		p, err := s.bucket.List(ctx, in)
		if err != nil {
			return s.cfg.Fail("list", dir, err)
		}
		entries := slices.DeleteFunc(p.Objects, func(o Object) bool { return o.Key == in.Prefix })
		if len(p.Prefixes) > 0 || slices.ContainsFunc(entries, func(o Object) bool { return o.Size > 0 || !strings.HasSuffix(o.Key, FolderMark) }) {
			return errs.NotEmpty
		}
		for i := range entries {
			if err := s.removeMark(ctx, &entries[i]); err != nil {
				return err
			}
		}
		if !p.continues(&in) {
			return nil
		}
	}
}

// removeMark removes an object that a list has just shown.
func (s *Store) removeMark(ctx context.Context, mark *Object) error {
	can, err := s.bucket.Abilities(ctx, Deletes)
	if err != nil {
		return err
	}
	return s.deleteObject(ctx, mark.Key, can.Match.Condition(mark.Tag()))
}

// deleteObject removes an object that is no file. One that is gone is no error.
func (s *Store) deleteObject(ctx context.Context, key string, c Condition) error {
	err := s.cfg.Repeat(ctx, func() error { return s.bucket.Delete(ctx, key, c) }, nil)
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}
