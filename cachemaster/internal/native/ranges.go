package native

import (
	"cmp"
	"context"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// changeOfRange authorizes one.
func (c *check) changeOfRange(op *api.TreeRange) error {
	op.Attr = nil
	if err := c.inode(op.GetInode()); err != nil || op.GetKind() != api.TreeRange_KIND_SHARE {
		return err
	}
	source, err := c.t.Inode(op.GetSource())
	if err != nil || source.GetVolume() != c.mount.ID {
		return cmp.Or(err, errOtherVolume)
	}
	if _, err := pathFor(c.t, c.mount, source, c.rights, access.Read); err != nil {
		return hidden(c.rights, source.ID)
	}
	return nil
}

// FindNext implements api.TreeServiceServer.
func (s *Server) FindNext(ctx context.Context, r *api.FindNextRequest) (*api.FindNextReply, error) {
	if r.GetOffset() < 0 || r.GetOffset() > block.MaxWritten {
		return nil, errs.Errorf(errs.Invalid, "%d is no offset of a file", r.GetOffset())
	}
	if err := s.mayUse(byMount(ctx), r.GetInode(), access.MayRead); err != nil {
		return nil, err
	}
	reply := &api.FindNextReply{}
	return reply, s.read(ctx, func(t *tree.Tx) error {
		switch f, err := s.find(ctx, t, r.GetInode()); {
		case err != nil:
			return err
		case !t.HasExtentsOf(f.Inode, string(r.GetTag())):
			return errs.Errorf(errs.Stale, "the file was changed, or its bytes are in an object")
		case r.GetHole():
			reply.Offset, reply.More = t.NextHole(f.GetContent(), r.GetOffset())
		default:
			reply.Offset = t.NextData(f.GetContent(), r.GetOffset())
		}
		return nil
	})
}
