package objstore

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
)

// Rename implements ufs.Writer by a copy and a DELETE. Called again with the same draft,
// it goes on where it was interrupted.
func (s *Store) Rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	info, err := s.rename(ctx, from, to, over)
	return info, errs.Wrap(err, "rename", s.cfg.Name(from.Path)+" to "+s.cfg.Name(to.Path))
}

func (s *Store) rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	_, err := s.checkDraft(to, from.Size)
	if err := cmp.Or(err, ufs.CheckRename(s.cfg.Writable, from, to.Path)); err != nil {
		return ufs.Info{}, err
	}
	if from.Type == ufs.Dir {
		return s.renameDir(ctx, from, to.Path, over)
	}
	if from.Path == to.Path {
		found, _, err := s.Current(ctx, from.Path)
		return found, cmp.Or(err, ufs.CheckVersion(found.Tag, from.Tag), ufs.CheckVersion(found.Tag, over))
	}
	info, err := s.copyFile(ctx, from, to, over)
	if IsConflict(err) {
		if found, ours, _ := s.madeBy(ctx, to, from.Size); ours {
			info, err = found, nil
		}
	}
	if err != nil {
		return ufs.Info{}, err
	}
	dir, _ := ufs.Split(from.Path)
	// What somebody has put at the old name since the copy is a new file, and stays.
	err = s.remove(ctx, from, strings.HasPrefix(to.Path, dir+"/"))
	if err != nil && !IsConflict(err) {
		return ufs.Info{}, fmt.Errorf("the file was copied, but may still have its old name too: %w", err)
	}
	return info, nil
}
