package native

import (
	"context"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/nspath"
)

// What protects the changes of files whose bytes are in the under-store alone, where others may replace them.

// recheck comes before an operation that opens or renames such a file at p.
func (s *Service) recheck(ctx context.Context, o *over, p string) {
	if set := o.op.GetSetAttr(); o.op.GetRename() == nil && (set == nil || proto.Size(set.GetAttr()) > 0) {
		return
	}
	below, _ := nspath.Rel(p, string(o.mount.Path))
	var held bool
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage fails the operation too
		n := t.At(o.mount.ID, below)
		_, released := t.ObjectOf(n.GetContent())
		held = n.Exists() && !released
		return nil
	})
	if !held || o.op.GetRename() == nil {
		s.Namespace.Recheck(ctx, p)
	}
}

// secure waits a moment for the copy that a rename has made necessary, and reports whether that is still
// under way.
func (s *Service) secure(ctx context.Context, m fsm.Mount, op *api.TreeOp, result *api.TreeResult) (copying bool, _ error) {
	if n := (tree.Inode{TreeInode: result.GetInode()}); op.GetRename() == nil || m.Back == nil || n.GetSize() == 0 && !n.IsDir() {
		return false, nil
	}
	return s.Uploader.Secure(ctx, m, result.GetId())
}

// beforeLookup does what a lookup asks for under write-back.
func (s *Server) beforeLookup(ctx context.Context, r *api.TreeLookupRequest) (copying bool, _ error) {
	if !r.GetToWrite() && !r.GetSecure() {
		return false, nil
	}
	var f found
	err := s.prepare(ctx, func(t *tree.Tx) (err error) {
		f, err = s.find(ctx, t, r.GetInode())
		return err
	})
	if err != nil || f.mount.Back == nil || f.GetLinks() == 0 || !s.Raft.Leading() {
		return false, err
	} else if r.GetSecure() {
		return s.Uploader.Secure(ctx, f.mount, f.ID)
	}
	s.Namespace.Recheck(ctx, absolute(f.mount, f.path))
	return false, nil
}
