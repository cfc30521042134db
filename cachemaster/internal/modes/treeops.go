package modes

import (
	"cmp"
	"context"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
)

// treeOp is the check of one operation.
type treeOp struct {
	*Checker

	mount fsm.Mount
	err   error // of the first lookup that has failed
}

// TreeOp authorizes an operation that is about to enter the log, and gives it the attributes that the
// account may set.
func (c *Checker) TreeOp(ctx context.Context, m fsm.Mount, op *api.TreeOp) (err error) {
	o := &treeOp{Checker: c, mount: m}
	switch change := op.GetChange().(type) {
	case *api.TreeOp_Make:
		err = o.makeInode(ctx, change.Make)
	case *api.TreeOp_Unlink:
		err = c.remove(o.place(ctx, 0, change.Unlink.GetAt()))
	case *api.TreeOp_Link:
		err = c.hardLink(o.place(ctx, change.Link.GetInode(), nil), o.place(ctx, 0, change.Link.GetAt()))
	case *api.TreeOp_Rename:
		from, to := o.place(ctx, 0, change.Rename.GetFrom()), o.place(ctx, 0, change.Rename.GetTo())
		if err = c.rename(from, to); change.Rename.GetExchange() {
			err = cmp.Or(err, c.rename(to, from))
		}
	case *api.TreeOp_SetAttr:
		set, inode := change.SetAttr, change.SetAttr.GetInode()
		if m.Back != nil && set.GetAt() != nil {
			inode = 0
		}
		set.Attr, err = onWire(c.setAttr(ctx, o.place(ctx, inode, set.GetAt()), wire.ToChange(set.GetAttr())))
	case *api.TreeOp_Commit:
		commit := change.Commit
		commit.Attr, err = onWire(c.commit(o.place(ctx, commit.GetInode(), commit.GetAt()), wire.ToChange(commit.GetAttr())))
	case *api.TreeOp_WriterStep:
		_, err = c.commit(o.place(ctx, change.WriterStep.GetInode(), nil), attr.Change{})
	case *api.TreeOp_Range:
		r := change.Range
		if r.Attr, err = onWire(c.commit(o.place(ctx, r.GetInode(), nil), attr.Change{})); err == nil && r.GetSource() != 0 {
			err = c.Inode(ctx, r.GetSource(), access.MayRead)
		}
	case *api.TreeOp_Snapshot:
		if job := change.Snapshot.GetSubmit(); job != nil {
			err = c.make(o.place(ctx, 0, job.GetAt()))
		}
	}
	return cmp.Or(o.err, err)
}

func onWire(a attr.Change, err error) (*api.AttrChange, error) { return wire.FromChange(a), err }

// place returns that of an inode, or for 0 that of a name.
func (o *treeOp) place(ctx context.Context, inode uint64, name *api.TreeName) (at place) {
	switch {
	case o.err != nil:
	case inode != 0:
		at, o.err = o.findInode(ctx, inode, "")
	case o.mount.Back != nil:
		at, o.err = o.find(ctx, namespace.Absolute(string(o.mount.Path), string(name.GetPath())), false)
	default:
		at, o.err = o.findInode(ctx, name.GetDir(), string(name.GetName()))
	}
	return at
}

func (o *treeOp) makeInode(ctx context.Context, made *api.TreeMake) error {
	at, kind := o.place(ctx, 0, made.GetAt()), made.GetType()
	if IsDevice(kind, made.GetDevice()) {
		return o.refuse(file{path: at.path}, "make the device")
	}
	made.Attr = wire.FromChange(o.owned(at, wire.ToChange(made.GetAttr()), kind == syscall.S_IFDIR))
	made.Plain = made.GetPlain() && !at.dir.isSticky() // where only its owner may remove it
	return o.make(at)
}

// IsDevice reports whether only root may make a file of this type. The whiteouts of overlayfs are no devices.
func IsDevice(kind, device uint32) bool {
	return kind == syscall.S_IFBLK || kind == syscall.S_IFCHR && device != 0
}

// Closes reports whether a change of a directory may end Verdict.Public for the files below it, whose
// entries gateways have cached.
func Closes(a *api.AttrChange) bool {
	return a != nil && (a.Mode != nil && a.GetMode()&0o111 != 0o111 || len(a.GetAcl()) > 0)
}
