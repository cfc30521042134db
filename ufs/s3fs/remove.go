package s3fs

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
	err := ufs.CheckChange(s.writable, what.Path)
	if err == nil {
		err = s.remove(ctx, what, prune)
	}
	return errs.Wrap(err, "remove", s.name(what.Path))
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
	err := ufs.CheckChange(s.writable, file.Path)
	if err == nil {
		err = s.removing(ctx, dir, []string{file.Path}, prune, func() error { return s.removeFile(ctx, file, false) })
	}
	return errs.Wrap(err, "remove", s.name(file.Path))
}

// removeFile removes a version. Where the server ignores conditions, only exact has it compared
// before the first attempt. A later attempt must not take a file that was made since.
func (s *Store) removeFile(ctx context.Context, what ufs.Info, exact bool) error {
	if what.Tag == ufs.Absent {
		return errs.E(errs.Invalid, "", "", errors.New("the version of the file is not named"))
	}
	can, err := s.deletes.get(ctx)
	if err != nil {
		return err
	}
	return s.repeat(ctx, func() error {
		if exact {
			if _, err := s.require(ctx, can.match, "", what.Path, what.Tag); err != nil {
				return err
			}
		}
		exact = true
		return s.deleteObject(ctx, what.Path, can.match.condition("", what.Tag))
	}, func() (bool, error) {
		_, _, err := s.Current(ctx, what.Path)
		if isNoFile(err) {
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
	case mark != nil && mark.size > 0:
		return errs.E(errs.NotEmpty, "", "", fmt.Errorf("the object %q has %d bytes, which no file shows", mark.key, mark.size)).
			WithHint("copy or delete it with an S3 client")
	case entries > 0:
		if err := s.removeHiddenMarks(ctx, dir); err != nil {
			return err
		}
	case mark == nil:
		return errs.NotFound
	}
	// Marks of other tools would turn into a file, or keep the directory above from being empty.
	for _, path := range []string{dir, dir + folderMark} {
		p, err := s.listNames(ctx, s.listInput(s.key(path), "/", 1))
		if err == nil && len(p.objects) > 0 && p.objects[0].key == s.key(path) && p.objects[0].size == 0 {
			if err := s.removeMark(ctx, &p.objects[0]); err != nil {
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
	in := s.listInput(s.dirKey(dir), "/", keysAtOnce)
	for {
		p, err := s.listNames(ctx, in)
		if err != nil {
			return s.fail(ctx, "list", dir, err)
		}
		entries := slices.DeleteFunc(p.objects, func(o object) bool { return o.key == *in.Prefix })
		if len(p.prefixes) > 0 || slices.ContainsFunc(entries, func(o object) bool { return o.size > 0 || !strings.HasSuffix(o.key, folderMark) }) {
			return errs.NotEmpty
		}
		for i := range entries {
			if err := s.removeMark(ctx, &entries[i]); err != nil {
				return err
			}
		}
		if !p.continues(in) {
			return nil
		}
	}
}

// removeMark removes an object that a list has just shown.
func (s *Store) removeMark(ctx context.Context, mark *object) error {
	can, err := s.deletes.get(ctx)
	if err != nil {
		return err
	}
	conditions := can.match.condition("", version{etag: mark.etag}.tag())
	err = s.repeat(ctx, func() error { return s.deleteObject(ctx, strings.TrimPrefix(mark.key, s.prefix), conditions) }, nil)
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}
