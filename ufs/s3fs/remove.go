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

func (s *Store) remove(ctx context.Context, what ufs.Info, prune bool) (err error) {
	dir, _ := ufs.Split(what.Path)
	stays := prune || dir == ""
	if !stays {
		if stays, err = s.keepDir(ctx, dir, 1); err != nil {
			return err
		}
	}
	if what.Type == ufs.Dir {
		err = s.removeDir(ctx, what.Path)
	} else {
		err = s.removeFile(ctx, what)
	}
	if err == nil && !stays { // the other entries may have been removed at the same time
		_, err = s.keepDir(ctx, dir, 0)
	}
	return err
}

func (s *Store) removeFile(ctx context.Context, what ufs.Info) error {
	if what.Tag == ufs.Absent {
		return errs.E(errs.Invalid, "", "", errors.New("the version of the file is not named"))
	}
	can, err := s.deletes.get(ctx)
	if err != nil {
		return err
	}
	return s.repeat(ctx, func() error {
		conditions, err := s.require(ctx, can.match, "", what.Path, what.Tag)
		if err != nil {
			return err
		}
		return s.deleteObject(ctx, what.Path, conditions)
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
		if !p.more || p.token == "" {
			return nil
		}
		in.ContinuationToken = &p.token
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
