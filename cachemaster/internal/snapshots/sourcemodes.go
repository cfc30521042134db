package snapshots

import (
	"cmp"
	"context"
	"errors"

	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// newSourceModes returns a function that refuses a listed name which the job's account may not read,
// and else returns the attributes that a file system has for it.
//
// A recursive listing has no directories, and shows a link with the bytes of its target. Neither may be
// more open in the snapshot than in the source.
func newSourceModes(ctx context.Context, a *attempt, store ufs.Store) func(ufs.Info) (*attr.Attr, error) {
	m := a.source.Mount
	maker, others := a.s.Modes.For(ctx), a.s.Modes.For(access.WithAccount(ctx, access.Nobody()))
	hasModes := namespace.IsFileSystem(m) && ufs.Writable(m.Options)
	keeper, _ := ufs.As[ufs.Attributes](store)
	return func(info ufs.Info) (*attr.Attr, error) {
		p := a.pathOf(info.Path)
		if !hasModes {
			if err := maker.Copy(ctx, p); err != nil {
				return nil, err
			}
			return hiddenAttr(ctx, keeper, info)
		}
		v, err := maker.File(ctx, &namespace.File{Path: p, Mount: m, Info: info})
		if err = cmp.Or(err, v.Denied, maker.Read(ctx, p)); err == nil && info.Attr == nil {
			info, err = store.Stat(ctx, info.Path)
		}
		switch {
		case errors.Is(err, errs.NotFound):
		case err != nil || info.Attr == nil || info.Attr.Link == "" || others.Read(ctx, p) == nil:
			return info.Attr, err
		case info.Type == ufs.File:
			return &attr.Attr{Mode: 0o600}, nil
		}
		return &attr.Attr{Mode: 0o700}, nil
	}
}

// hiddenAttr returns the attributes that a read-only file system does not list. keeper is nil for a bucket.
func hiddenAttr(ctx context.Context, keeper ufs.Attributes, info ufs.Info) (*attr.Attr, error) {
	if keeper == nil || info.Attr != nil {
		return info.Attr, nil
	}
	target, _, err := keeper.AttrOf(ctx, info.Path)
	if errors.Is(err, errs.NotFound) {
		return nil, nil //nolint:nilnil // it was removed meanwhile
	}
	return target, err
}
