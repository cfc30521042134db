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
	return func(info ufs.Info) (*attr.Attr, error) {
		p := a.pathOf(info.Path)
		if !namespace.IsFileSystem(m) {
			return info.Attr, maker.Copy(ctx, p)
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
