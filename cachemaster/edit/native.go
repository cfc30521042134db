package edit

import (
	"context"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
)

// Trees changes native under-stores, and those with write-back, by paths.
type Trees interface {
	// Edit makes a change once, however often it is asked to, and returns what is there
	// afterwards; the zero value after a removal.
	Edit(ctx context.Context, at namespace.Place, r Request) (ufs.Info, error)
	Xattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error)
	// Unnaming is told before paths of other under-stores are renamed or removed, for the sake of their locks.
	Unnaming(renamed bool, paths ...string)
}

// UseTrees is called before the editor is used for native under-stores.
func (e *Editor) UseTrees(t Trees) { e.trees = t }

// Stored ends the reservation of a name in a native under-store, which has a file now.
func (e *Editor) Stored(p string) { e.reserved.end(p) }

var errWriteBack error = errs.Errorf(errs.Unsupported, "with write=back the cluster, not the S3 server, answers for this object")

// nativeProvider needs no plan, no lock and no announcement: a tree checks and makes a change
// in one step.
type nativeProvider struct{ *Editor }

func (e nativeProvider) change(ctx context.Context, at namespace.Place, r Request, _ func(Found) error) (*namespace.File, error) {
	if r.Op == Remove || r.Op == Rename {
		if err := (&change{Request: r, e: e.Editor}).checkUnbound(); err != nil {
			return nil, err
		}
	}
	if dest, _ := e.ns.PlaceOf(r.To); r.Op == Rename && dest.Mount.ID != at.Mount.ID {
		return nil, crossStore(r.To)
	}
	if r.Op == Create && e.reserved.has(r.Path) {
		return nil, beingCreated()
	}
	info, err := e.trees.Edit(ctx, at, r)
	if err != nil || !exists(info) {
		return nil, err
	}
	f := e.ns.Describe(at.Mount, info)
	if at.Mount.Back != nil {
		if f.Path = r.paths()[len(r.paths())-1]; info.Type != ufs.Dir { // as in a lookup
			f.Valid = 0
		}
	}
	return &f, nil
}

func (nativeProvider) removeFiles(context.Context, namespace.Place, []string, []ufs.Object) ([]bool, error) {
	return nil, errs.Errorf(errs.Unsupported, "this under-store removes files one by one")
}

func (e nativeProvider) xattrs(ctx context.Context, at namespace.Place) (map[string][]byte, error) {
	return e.trees.Xattrs(ctx, at)
}

// forward passes on, under write-back, what only asks about an object that the tree does not hold.
func (e nativeProvider) forward(ctx context.Context, at namespace.Place, r s3call.Request) (s3call.Reply, error) {
	if at.Mount.Back == nil {
		return s3call.Reply{}, errs.Errorf(errs.Unsupported, "a native under-store has no S3 server")
	}
	if spec := r.Op.Spec(); spec.Writes || spec.Target == s3call.Object && e.ns.Covers(at) {
		return s3call.Reply{}, errWriteBack
	}
	return ufsProvider(e).forward(ctx, at, r)
}
