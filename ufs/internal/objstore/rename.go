package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
)

// Rename implements ufs.Writer by a copy and a DELETE, unless the object has an ACL that a copy would lack. Called
// again with the same draft, it goes on where it was interrupted.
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
	if info, moved, err := s.move(ctx, from, to, over); moved || err != nil {
		return info, err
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

// move renames a file by one request, if it has an ACL that only this keeps.
func (s *Store) move(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (info ufs.Info, moved bool, err error) {
	b, ok := s.bucket.(ACLKeeper)
	if !ok || !b.HasACLs(ctx) {
		return ufs.Info{}, false, nil
	}
	took := func() (bool, error) {
		info, _, err = s.Current(ctx, to.Path)
		if IsNoFile(err) {
			return false, nil
		}
		return err == nil && info.Tag == from.Tag, err
	}
	_, headers, err := s.describe(ctx, from.Path)
	if errors.Is(err, errs.NotFound) {
		moved, err = took()
		return info, moved, err
	} else if err != nil || headers.Get(ACLHeader) == "" {
		return ufs.Info{}, false, nil // the copy tells what is wrong
	}
	can, err := s.bucket.Abilities(ctx, Copies)
	if err := cmp.Or(err, can.takes(to.Path)); err != nil {
		return ufs.Info{}, false, err
	}
	err = s.cfg.Repeat(ctx, func() error {
		return b.Move(ctx, s.cfg.Key(from.Path), s.cfg.Key(to.Path), Honored.Condition(from.Tag), Honored.Condition(over))
	}, took)
	if err == nil {
		info, _, err = s.Current(ctx, to.Path)
	}
	return info, err == nil, err
}
