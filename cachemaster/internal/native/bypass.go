package native

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// SettleFor comes before a file is written past the tree, as a conditional PUT is. It waits for the
// uploads in the whole under-store, as a marker does. It returns what that has at the path, and the
// tag by which the tree shows the same version.
func (s *Service) SettleFor(ctx context.Context, at namespace.Place) (info ufs.Info, treeTag string, _ error) {
	if _, err := s.writableMount(at.Mount.ID); err != nil {
		return info, "", err
	}
	dir, _ := ufs.Split(at.Path)
	err := s.flush(ctx, at.Mount, "", func(k *api.PendingKey) bool {
		return k.GetState() != api.PendingKey_STATE_CONFLICT && nspath.Within(string(k.GetPath()), absolute(at.Mount, dir))
	})
	if err != nil {
		return info, "", err
	}
	h, err := s.findToBypass(ctx, at)
	if err == nil {
		info, err = s.Namespace.Below(ctx, at)
	}
	switch {
	case err != nil:
	case info.Type == ufs.Dir:
		err = errs.IsDir
	case h.Version == info.Version():
		treeTag = h.Info.Tag
	}
	return info, treeTag, err
}

// findToBypass refuses a path at which the tree would not show what the under-store gets.
func (s *Service) findToBypass(ctx context.Context, at namespace.Place) (namespace.Held, error) {
	h, err := Overlay{s}.Find(at.Mount, at.Path)
	for checked := ""; err == nil && h.New && h.Nearest != checked; { // an emptied directory that was never uploaded
		if checked, err = h.Nearest, s.Uploader.Check(ctx, at.Mount, h.Nearest+"/"); err == nil {
			h, err = Overlay{s}.Find(at.Mount, at.Path)
		}
	}
	dir, _ := ufs.Split(at.Path)
	switch {
	case err != nil:
	case h.Path != at.Path || ufs.IsLinkVersion(h.Info.Version()):
		err = errs.Errorf(errs.Unsupported, "a conditional write cannot go through a symbolic link").WithHint("use the path that the link leads to")
	case h.Info.Type == ufs.Dir:
		err = errs.IsDir
	case s.hasFileOnWay(at, h.Nearest, dir):
		err = errs.NotDir
	case h.Info.Attr.IsProvisional():
		err = errs.Errorf(errs.Exists, "another writer is creating a file of this name")
	case h.Pending || h.New:
		err = errs.Errorf(errs.Unavailable, "it was changed meanwhile")
	}
	return h, err
}

// hasFileOnWay reports whether the tree has something else than a directory between two of them.
func (s *Service) hasFileOnWay(at namespace.Place, above, dir string) bool {
	for ; len(dir) > len(above); dir, _ = ufs.Split(dir) {
		if h, _ := (Overlay{s}).Find(at.Mount, dir); h.Info.Type == ufs.File {
			return true
		}
	}
	return false
}
