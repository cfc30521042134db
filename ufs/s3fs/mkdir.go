package s3fs

import (
	"context"
	"crypto/rand"
	"errors"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Mkdir implements ufs.Writer by an empty object whose key ends in a slash.
func (s *Store) Mkdir(ctx context.Context, path string, _ attr.Change) (ufs.Info, error) {
	if err := s.mkdir(ctx, path); err != nil {
		return ufs.Info{}, errs.Wrap(err, "make directory", s.name(path))
	}
	return ufs.Info{Path: path, Type: ufs.Dir}, nil
}

func (s *Store) mkdir(ctx context.Context, path string) error {
	if s.writable && path == "" {
		return errs.Exists
	}
	if err := ufs.CheckChange(s.writable, path); err != nil {
		return err
	}
	switch _, err := s.Stat(ctx, path); {
	case err == nil:
		return errs.Exists
	case !errors.Is(err, errs.NotFound):
		return err
	}
	return s.putMark(ctx, path)
}

// putMark marks a directory. It is errs.Exists if somebody else was first.
func (s *Store) putMark(ctx context.Context, dir string) error {
	can, err := s.puts.get(ctx)
	if err != nil {
		return err
	}
	id := rand.Text()
	err = s.repeat(ctx, func() error {
		_, err := s.putObject(ctx, dir+"/", content{checksum: can.checksum}, map[string][]string{draftHeader: {id}}, can.absent.condition("", ufs.Absent))
		return err
	}, func() (bool, error) {
		_, headers, err := s.describe(ctx, dir+"/")
		if isNoFile(err) || errors.Is(err, errs.Permission) {
			return false, nil
		}
		return headers.Get(draftHeader) == id, err
	})
	if errors.Is(err, errs.Stale) {
		return errs.Exists
	}
	return err
}

// keepDir marks a directory that would vanish with the given number of entries, 0 or 1,
// and reports whether there is no need to look at it again.
func (s *Store) keepDir(ctx context.Context, dir string, leaving int) (bool, error) {
	mark, entries, err := s.peek(ctx, dir)
	if err != nil || mark != nil {
		return true, err
	}
	if entries != leaving {
		return entries == 0, nil // one that is gone already is not brought back
	}
	// Neither a full bucket nor the lack of the right to PUT keeps a file from being removed.
	err = s.putMark(ctx, dir)
	if errors.Is(err, errs.Exists) || errors.Is(err, errs.NoSpace) || errors.Is(err, errs.Permission) {
		return true, nil
	}
	return true, err
}

// peek returns the mark of a directory, nil without one, and how many entries are among
// its first two keys.
func (s *Store) peek(ctx context.Context, dir string) (mark *object, entries int, err error) {
	in := s.listInput(s.dirKey(dir), "/", 2)
	for {
		p, err := s.listNames(ctx, in)
		if err != nil {
			return nil, 0, s.fail(ctx, "list", dir, err)
		}
		if len(p.objects) > 0 && p.objects[0].key == *in.Prefix {
			mark, p.objects = &p.objects[0], p.objects[1:]
		}
		// A page of a bucket with many delete markers may be empty and not the last.
		if entries = len(p.objects) + len(p.prefixes); entries > 0 || !p.more || p.token == "" {
			return mark, entries, nil
		}
		in.ContinuationToken = &p.token
	}
}
