package objstore

import (
	"context"
	"errors"
	"fmt"

	"millrace/internal/errs"
	"millrace/ufs"
)

// renameDir renames an empty directory: it marks the new name, and removes the old marker.
func (s *Store) renameDir(ctx context.Context, from ufs.Info, to, over string) (ufs.Info, error) {
	switch mark, entries, err := s.peek(ctx, from.Path); {
	case err != nil:
		return ufs.Info{}, err
	case entries > 0 || mark != nil && mark.Size > 0:
		return ufs.Info{}, errs.E(errs.CrossStore, "", "", errors.New("an object store cannot rename a directory that is not empty")).WithHint("millrace mv moves its files one by one")
	case mark == nil:
		return ufs.Info{}, errs.NotFound
	case from.Path == to:
		return from, nil
	}
	if err := s.ensureEmptyDir(ctx, to, over); err != nil {
		return ufs.Info{}, err
	}
	// A file that somebody has written there meanwhile has made the old directory anew.
	if err := s.remove(ctx, from, false); err != nil && !errors.Is(err, errs.NotEmpty) && !errors.Is(err, errs.NotFound) {
		return ufs.Info{}, fmt.Errorf("the directory has its new name, but may still have its old name too: %w", err)
	}
	return ufs.Info{Path: to, Type: ufs.Dir}, nil
}

// ensureEmptyDir makes dir an empty directory. One that is there will do, unless over is ufs.Absent.
func (s *Store) ensureEmptyDir(ctx context.Context, dir, over string) error {
	there, err := s.Stat(ctx, dir)
	switch {
	case errors.Is(err, errs.NotFound):
		if err = s.putMark(ctx, dir); errors.Is(err, errs.Exists) {
			return ufs.NameTaken()
		}
		return err
	case err != nil:
		return err
	case over == ufs.Absent:
		return ufs.NameTaken()
	case there.Type != ufs.Dir:
		return errs.NotDir
	}
	switch mark, entries, err := s.peek(ctx, dir); {
	case err != nil:
		return err
	case entries > 0:
		return errs.NotEmpty
	case mark == nil:
		return ufs.CheckVersion(ufs.Absent, over)
	}
	return nil
}
