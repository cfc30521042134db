package s3fs

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Rename implements ufs.Writer by a copy and a DELETE. Called again with the same draft,
// it goes on where it was interrupted.
func (s *Store) Rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	info, err := s.rename(ctx, from, to, over)
	return info, errs.Wrap(err, "rename", s.name(from.Path)+" to "+s.name(to.Path))
}

func (s *Store) rename(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	_, err := s.checkDraft(to, from.Size)
	if err := cmp.Or(err, ufs.CheckRename(s.writable, from, to.Path)); err != nil {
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
	if isConflict(err) {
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
	if err != nil && !isConflict(err) {
		return ufs.Info{}, fmt.Errorf("the file was copied, but may still have its old name too: %w", err)
	}
	return info, nil
}

// copyFile has the server copy one version of a file, with its headers.
func (s *Store) copyFile(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	found, inherited, err := s.describe(ctx, from.Path)
	if err := cmp.Or(err, ufs.CheckVersion(found.Tag, from.Tag)); err != nil {
		return ufs.Info{}, err
	}
	can, byParts, err := s.wayToCopy(ctx, found.Size)
	if err != nil {
		return ufs.Info{}, err
	}
	if inherited, err = s.inherit(ctx, from.Path, inherited, true, can); err != nil {
		return ufs.Info{}, err
	}
	if inherited.Get(typeHeader) == typeByName(from.Path) && typeByName(to.Path) != "" {
		inherited.Del(typeHeader) // it came from the name, and goes with it
	}
	headers, err := s.properties(to, inherited)
	if headers.Get(tagsHeader) != "" && !byParts {
		headers.Set(tagsHeader+"-Directive", "REPLACE")
	}
	switch {
	case err != nil:
		return ufs.Info{}, err
	case byParts && found.Size == 0:
		return s.put(ctx, to, over, headers, nil, 0)
	case byParts:
		source := ufs.Object{Path: found.Path, Tag: found.Tag, Length: found.Size}
		return s.inParts(ctx, to, over, headers, found.Size, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
			return s.copyPart(ctx, u, number, source, e)
		})
	}
	return s.commit(ctx, to, over, found.Size, can, func(conditions http.Header) (written, error) {
		source, err := s.require(ctx, can.source, sourcePrefix, from.Path, from.Tag)
		if err != nil {
			return written{}, err
		}
		return s.copyObject(ctx, from.Path, to.Path, headers, conditions, source)
	})
}

// wayToCopy returns what the server does about copies, and whether an upload of copied parts
// is needed or safer: many servers honor conditions on its completion but not on a copy.
// Those that copy no parts copy objects of any size.
func (s *Store) wayToCopy(ctx context.Context, size int64) (can abilities, byParts bool, err error) {
	large := size > s.wholeLimit
	if can, err = s.copies.get(ctx); err != nil || can.guardsCopies() && !large {
		return can, false, err
	}
	uploads, err := s.uploads.get(ctx)
	return can, uploads.guardsPartCopies() || large && !uploads.noPartCopy, err
}
