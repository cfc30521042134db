package native

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// Volumes implements snapshots.Volumes.
type Volumes struct{ *Service }

// Apply commits an operation in a volume, within its quota.
func (v Volumes) Apply(ctx context.Context, volume uint64, op *api.TreeOp) (*api.TreeResult, error) {
	m, err := v.mount(volume)
	if err != nil {
		return nil, err
	}
	return v.apply(ctx, m, op)
}

// MakeDirs returns the directory at a place, and makes what is missing.
func (v Volumes) MakeDirs(ctx context.Context, at namespace.Place) (tree.Inode, error) {
	dir, err := v.makeDirs(ctx, at.Mount, at.Path, nil)
	if errors.Is(err, errs.Exists) {
		err = errs.Errorf(errs.NotDir, "%s is not a directory", absolute(at.Mount, at.Path))
	}
	return dir, err
}

// Changed tells of a tree that has appeared or gone.
func (v Volumes) Changed(p string) {
	if len(v.Raft.State().Rules.List) > 0 {
		v.Invalidations.Written(nil, []string{p})
	}
}

// Flush waits until an under-store with write-back has what is committed at and below a place.
func (v Volumes) Flush(ctx context.Context, at namespace.Place) error {
	return v.flush(ctx, at.Mount, at.Path, func(k *api.PendingKey) bool { return k.GetState() != api.PendingKey_STATE_CONFLICT })
}

// CopyOrigin has a worker copy a file from its origin into segments.
func (v Volumes) CopyOrigin(ctx context.Context, by members.Worker, m fsm.Mount, inode uint64) error {
	file := &api.CopyUp{Inode: inode}
	err := v.Store.Trees(func(t *tree.Tx) error {
		n, err := t.Inode(inode)
		if err == nil {
			file.Version = versionOf(t, m, n)
		}
		return err
	})
	if err != nil {
		return err
	}
	conn, err := v.Workers.Conn(by)
	if err == nil {
		_, err = api.NewUploadServiceClient(conn).CopyOrigin(ctx, &api.CopyOriginRequest{File: file})
	}
	return err
}
