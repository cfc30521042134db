package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"strings"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Mkdir implements ufs.Writer by an empty object whose key ends in a slash.
func (s *Store) Mkdir(ctx context.Context, path string, _ attr.Change) (ufs.Info, error) {
	if err := s.mkdir(ctx, path); err != nil {
		return ufs.Info{}, errs.Wrap(err, "make directory", s.cfg.Name(path))
	}
	return ufs.Info{Path: path, Type: ufs.Dir}, nil
}

func (s *Store) mkdir(ctx context.Context, path string) error {
	if s.cfg.Writable && path == "" {
		return errs.Exists
	}
	if err := ufs.CheckChange(s.cfg.Writable, path); err != nil {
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
func (s *Store) putMark(ctx context.Context, dir string) error { return s.sendMark(ctx, dir, true) }

// ensureMark marks a directory that has entries. To SeaweedFS these alone make the name taken.
func (s *Store) ensureMark(ctx context.Context, dir string) error {
	if err := s.putMark(ctx, dir); !errors.Is(err, errs.Exists) {
		return err
	}
	if mark, _, err := s.peek(ctx, dir); mark != nil || err != nil {
		return err
	}
	return s.sendMark(ctx, dir, false)
}

func (s *Store) sendMark(ctx context.Context, dir string, exclusive bool) error {
	can, err := s.bucket.Abilities(ctx, Puts)
	if err := cmp.Or(err, can.takes(dir)); err != nil {
		return err
	}
	if !exclusive {
		can.Absent = Refused
	}
	id := rand.Text()
	headers, err := s.properties(ufs.Draft{ID: id}, nil)
	if err != nil {
		return err
	}
	err = s.cfg.Repeat(ctx, func() error {
		w, err := s.bucket.Put(ctx, s.cfg.DirKey(dir), io.NewSectionReader(strings.NewReader(""), 0, 0), headers, can.Absent.Condition(ufs.Absent))
		if err == nil && w.ETag == "" {
			return ErrNoResult
		}
		return err
	}, func() (bool, error) {
		_, headers, err := s.describe(ctx, dir+"/")
		if IsNoFile(err) || errors.Is(err, errs.Permission) {
			return false, nil
		}
		return headers.Get(DraftHeader) == id, err
	})
	if errors.Is(err, errs.Stale) {
		return errs.Exists
	}
	return err
}

// peek returns the mark of a directory, nil without one, and how many entries are on
// the first page that has any.
func (s *Store) peek(ctx context.Context, dir string) (mark *Object, entries int, err error) {
	in := Query{Prefix: s.cfg.DirKey(dir), Delimited: true, Most: 2}
	for {
		p, err := s.bucket.List(ctx, in)
		if err != nil {
			return nil, 0, s.cfg.Fail("list", dir, err)
		}
		if len(p.Objects) > 0 && p.Objects[0].Key == in.Prefix {
			mark, p.Objects = &p.Objects[0], p.Objects[1:]
		}
		// A page of a bucket with many delete markers may be empty and not the last.
		if entries = len(p.Objects) + len(p.Prefixes); entries > 0 || !p.continues(&in) {
			return mark, entries, nil
		}
		in.Most = s.cfg.PageSize
	}
}
