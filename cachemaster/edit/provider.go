package edit

import (
	"cmp"
	"context"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
)

// provider makes the changes in one kind of mount. Editor has checked the request, and that
// the mount is writable. The provider of lookups and lists is in package namespace.
type provider interface {
	// change is Editor.Do for the place of r.Path.
	change(ctx context.Context, at namespace.Place, r Request, announce func(Found) error) (*namespace.File, error)
	// removeFiles is Editor.RemoveFiles for objects in the directory at. paths are theirs in
	// the namespace.
	removeFiles(ctx context.Context, at namespace.Place, paths []string, objects []ufs.Object) ([]bool, error)
	xattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error)
	// forward is Editor.Forward for the place of r.Path, without the invalidation.
	forward(ctx context.Context, at namespace.Place, r s3call.Request) (s3call.Reply, error)
}

// providerOf returns what makes the changes in a mount.
func (e *Editor) providerOf(m fsm.Mount) provider {
	if m.Tree() != nil {
		return nativeProvider{e}
	}
	return ufsProvider{e}
}

// ufsProvider writes changes through to an under-store.
type ufsProvider struct{ *Editor }

func (e ufsProvider) change(ctx context.Context, at namespace.Place, r Request, announce func(Found) error) (*namespace.File, error) {
	store, release, err := e.stores.Use(ctx, at.Mount)
	if err != nil {
		return nil, err
	}
	defer release()
	c := &change{Request: r, e: e.Editor, at: at}
	c.attrs, _ = ufs.As[ufs.Attributes](store)
	c.unlinker, _ = ufs.As[ufs.BatchRemover](store)
	if c.store, _ = ufs.As[ufs.Writer](store); c.store == nil {
		return nil, errs.Errorf(errs.ReadOnly, "%s cannot be written", at.Mount.URI)
	}
	unlock, err := e.locks.lock(ctx, r.Op == Remove || r.Op == Rename, r.paths()...)
	if err != nil {
		return nil, err
	}
	defer unlock()

	c.shown = e.indexed(ctx, r.Path).Info
	if linkOf(c.shown) != "" && r.IfVersion == c.shown.Tag { // which is that of what it leads to
		c.IfVersion = ""
	}
	o := c.once(ctx, func(f Found) error {
		silence := time.AfterFunc(callerTimeout, unlock)
		if err := announce(f); !silence.Stop() || err != nil {
			return errs.Errorf(errs.Unavailable, "the client did not confirm the change")
		}
		e.unnaming(r.Op, r.Path)
		return nil
	})
	if o.err == nil && c.acted && (r.Op == Rename || r.Op == Remove) {
		o.err = e.ns.Moved(ctx, at, c.shown, o.info)
	}
	if o.err != nil || !exists(o.info) {
		return nil, o.err
	}
	f := e.ns.Describe(at.Mount, o.info)
	if shown := e.indexed(ctx, f.Path); exists(shown.Info) {
		f = shown
	}
	if !c.acted {
		f.Valid = 0 // it may be old
	}
	return &f, nil
}

func (e ufsProvider) unnaming(op Op, paths ...string) {
	if e.trees != nil && (op == Rename || op == Remove) {
		e.trees.Unnaming(op == Rename, paths...)
	}
}

// indexed returns what is at p if the attribute index has a line for it, and else the zero value.
func (e *Editor) indexed(ctx context.Context, p string) (f namespace.File) {
	at, _ := e.ns.PlaceOf(p)
	if e.ns.MayHaveLine(ctx, at) {
		f, _ = e.ns.Stat(ctx, p, false) // the change meets what is wrong with the name
	}
	if !f.Info.Attr.IsIndexed() {
		return namespace.File{}
	}
	return f
}

func (e ufsProvider) removeFiles(ctx context.Context, at namespace.Place, paths []string, objects []ufs.Object) ([]bool, error) {
	store, release, err := e.stores.Use(ctx, at.Mount)
	if err != nil {
		return nil, err
	}
	defer release()
	remover, ok := ufs.As[ufs.BatchRemover](store)
	if !ok {
		return nil, errs.Errorf(errs.Unsupported, "this under-store removes files one by one")
	}
	unlock, err := e.locks.lock(ctx, true, namespace.Absolute(string(at.Mount.Path), at.Path))
	if err != nil {
		return nil, err
	}
	defer unlock()
	defer e.changed(paths, nil)
	e.unnaming(Remove, paths...)
	removed, err := remover.RemoveFiles(ctx, at.Path, objects)
	var gone []string
	for i := range removed {
		if removed[i] {
			gone = append(gone, objects[i].Path)
		}
	}
	return removed, cmp.Or(fromStore(err), e.ns.Removed(ctx, at.Mount, gone...))
}

func (e ufsProvider) xattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error) {
	if f := e.indexed(ctx, namespace.Absolute(string(at.Mount.Path), at.Path)); exists(f.Info) && linkOf(f.Info) == "" {
		line, err := e.ns.IndexLine(ctx, at.Mount, &f.Info)
		return cmp.Or(line, &manifest.Line{}).Attr().Xattrs, err
	}
	store, release, err := e.stores.Use(ctx, at.Mount)
	if err != nil {
		return nil, err
	}
	defer release()
	keeper, ok := ufs.As[ufs.Attributes](store)
	if !ok {
		return nil, errs.Errorf(errs.Unsupported, "this under-store keeps no extended attributes")
	}
	all, err := keeper.Xattrs(ctx, at.Path)
	return all, fromStore(err)
}
