package native

import (
	"cmp"
	"context"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

var errOtherVolume error = errs.Errorf(errs.CrossStore, "it is not in the same under-store")

// check authorizes one change by inodes.
type check struct {
	t      *tree.Tx
	mount  fsm.Mount
	rights access.Rights
	verb   string
	paths  []string // that the change is about, in the namespace
	// dropped says that its inode has left the tree. A commit brings it back as a conflict.
	dropped bool
}

// each authorizes the names and inodes of an operation one by one.
func (c *check) each(op *api.TreeOp) (err error) {
	switch rename := op.GetRename(); {
	case op.GetMake() != nil && !op.GetMake().GetProvisional(): // see Service.Edit
		c.verb, err = "make", c.name(op.GetMake().GetAt())
	case op.GetUnlink() != nil:
		c.verb, err = "remove", c.name(op.GetUnlink().GetAt())
	case op.GetSetAttr().GetAt() != nil && c.mount.Back != nil:
		c.verb, err = "set_attr", c.name(op.GetSetAttr().GetAt())
	case op.GetSetAttr() != nil:
		c.verb, err = "set_attr", c.inode(op.GetSetAttr().GetInode())
	case op.GetWriterStep() != nil:
		c.verb, err = "write", c.inode(op.GetWriterStep().GetInode())
	case op.GetRange() != nil:
		c.verb, err = "write", c.changeOfRange(op.GetRange())
	case op.GetLink() != nil:
		c.verb, err = "link", cmp.Or(c.inode(op.GetLink().GetInode()), c.name(op.GetLink().GetAt()))
	case rename != nil:
		c.verb, err = "rename", cmp.Or(c.name(rename.GetFrom()), c.name(rename.GetTo()))
	default:
		return errs.Errorf(errs.Unsupported, "this master knows no such change of a tree")
	}
	return err
}

func (c *check) authorize(op *api.TreeOp) error {
	err := c.each(op)
	if err != nil {
		return err
	}
	rights, first, last := c.rights, c.paths[0], c.paths[len(c.paths)-1]
	if made := op.GetMake(); len(made.GetTarget()) > 0 {
		leadsOut := rights.Authorize(access.Change{Op: access.Symlink, Path: first, To: string(made.GetTarget()), Root: string(c.mount.Path)})
		if leadsOut != nil {
			made.Origin = []byte(attr.InertOrigin)
		}
		if c.mount.Back != nil && namespace.IsFileSystem(c.mount) { // which gets a real link, and follows it
			err = leadsOut
		}
	}
	if op.GetRename().GetExchange() {
		err = rights.Authorize(access.Change{Op: access.Rename, Path: last, To: first})
	}
	if len(c.paths) > 1 {
		err = cmp.Or(err, rights.Authorize(access.Change{Op: access.Rename, Path: first, To: last}))
	}
	return err
}

func (c *check) name(at *api.TreeName) error {
	if c.mount.Back != nil {
		return c.byPath(at)
	}
	if dir, err := c.t.Inode(at.GetDir()); err != nil {
		return errs.Errorf(errs.NotFound, "its directory was removed")
	} else if dir.GetVolume() != c.mount.ID {
		return errOtherVolume
	}
	return c.add(c.t.Path(at.GetDir(), string(at.GetName())), at.GetDir())
}

// byPath is name under write-back.
func (c *check) byPath(at *api.TreeName) error {
	p := string(at.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return err
	}
	if !nspath.Within(p, string(c.mount.Path)) {
		return errOtherVolume
	}
	c.paths = append(c.paths, p)
	return c.rights.Authorize(access.Change{Path: p})
}

func (c *check) inode(id uint64) error {
	n, err := c.t.Inode(id)
	if err != nil {
		return err
	} else if n.GetVolume() != c.mount.ID {
		return errOtherVolume
	}
	c.dropped = n.GetDropped()
	p, _ := pathFor(c.t, c.mount, n, c.rights, access.Write) // add refuses it
	return c.add(p, id)
}

func (c *check) add(p string, inode uint64) error {
	p = absolute(c.mount, p)
	c.paths = append(c.paths, p)
	err := c.rights.Authorize(access.Change{Path: p})
	if err != nil && !c.rights.May(access.Read, p) {
		return hidden(c.rights, inode)
	}
	return err
}

// checkModes is the last check of every operation that is made for an account.
func (s *Service) checkModes(ctx context.Context, m fsm.Mount, op *api.TreeOp) error {
	c := s.Modes.For(ctx)
	if c == nil {
		return nil
	}
	refusal := c.TreeOp(ctx, m, op)
	if refusal == nil {
		return nil
	}
	return s.read(ctx, func(t *tree.Tx) error {
		if s.isAnswered(t, op) {
			return nil
		}
		return refusal
	})
}

// byMount returns the context for a call by inodes. The kernel has checked the open before it.
func byMount(ctx context.Context) context.Context {
	return access.WithAccount(ctx, access.AccountIn(ctx).AsOwner())
}

// mayUse refuses an inode that modes close to the caller.
func (s *Service) mayUse(ctx context.Context, inode uint64, want access.Perm) error {
	if err := s.Modes.For(ctx).Inode(ctx, inode, want); err != nil {
		return cmp.Or(s.Raft.Confirm(ctx), err)
	}
	return nil
}
