package modes

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

var errRemoved error = errs.Errorf(errs.Stale, "the file was removed")

// Inode refuses an inode that the account cannot reach by any of its names, or that lacks some permissions.
func (c *Checker) Inode(ctx context.Context, id uint64, want access.Perm) error {
	if c == nil {
		return nil
	}
	at, err := c.findInode(ctx, id, "")
	if err != nil {
		return err
	} else if at.removed && !c.account.Owns(at.attr) {
		return errRemoved
	}
	return c.need(at.file, want, "read")
}

// Hides reports whether an inode is somebody else's and was removed. Nothing tells any more who could reach it.
func (c *Checker) Hides(n tree.Inode) bool {
	return c != nil && isRemoved(n) && !c.account.Owns(n.Attr())
}

func isRemoved(n tree.Inode) bool { return n.GetLinks() == 0 && !n.GetDropped() }

// ReadTree refuses a tree of which the account may not read all. As in tree.Tx.Nodes, the snapshots in it do not count.
func (c *Checker) ReadTree(ctx context.Context, t *tree.Tx, m fsm.Mount, top tree.Inode) error {
	if c == nil {
		return nil
	}
	var visit func(place, tree.Inode) error
	visit = func(at place, n tree.Inode) error {
		if err := cmp.Or(c.read(at), ctx.Err()); err != nil || !n.IsDir() {
			return err
		}
		for key, child := range t.Children(n.ID, "") {
			if child.GetReadOnly() && !n.GetReadOnly() {
				continue
			} else if err := visit(c.placeOf(at, strings.TrimSuffix(key, "/"), child), child); err != nil {
				return err
			}
		}
		return nil
	}
	at, err := c.reach(t, m, top)
	if err != nil {
		return err
	}
	return visit(at, top)
}

// findInode returns the place of an inode, or of a name in it.
func (c *Checker) findInode(ctx context.Context, id uint64, name string) (at place, _ error) {
	err := c.g.Trees(func(t *tree.Tx) error {
		n, err := t.Inode(id)
		if err != nil {
			return err
		}
		m, _ := c.g.State().MountByID(n.GetVolume())
		if at, err = c.reach(t, m, n); err != nil || name == "" {
			return err
		}
		dir := at
		at = c.placeOf(dir, name, t.Lookup(id, name))
		return c.need(dir.file, access.MaySearch, "enter")
	})
	if root := string(at.mount.Path); err == nil && at.path == root {
		err = c.Reach(ctx, root)
	} else if err == nil {
		_, err = c.enter(ctx, root)
	}
	return at, err
}

// reach goes from the root of a volume to an inode. Its owner always gets there, and may have it open.
func (c *Checker) reach(t *tree.Tx, m fsm.Mount, n tree.Inode) (at place, _ error) {
	root := t.At(m.ID, "")
	top := c.placeOf(place{path: string(m.Path), mount: m}, "", root)
	if n.ID == root.ID {
		return top, nil
	}
	for p := range t.Paths(n) {
		dirs, name := ufs.Split(p)
		dir, open := root, true
		at = top
		for next := range strings.FieldsFuncSeq(dirs, func(r rune) bool { return r == '/' }) {
			open = open && c.account.Permits(at.attr, access.MaySearch)
			dir = t.Lookup(dir.ID, next) // that of a removed file may be gone
			at = c.placeOf(at, next, dir)
		}
		open = open && c.account.Permits(at.attr, access.MaySearch)
		if at = c.placeOf(at, name, n); open && dir.Exists() || c.account.OwnerOverride && c.account.Owns(at.attr) && !n.IsDir() {
			return at, nil
		} else if open {
			return place{}, errRemoved
		}
	}
	return place{}, c.refuse(file{path: "inode " + strconv.FormatUint(n.ID, 10)}, "enter a directory above")
}

// placeOf returns the place of n, which may be none, with a name in dir.
func (c *Checker) placeOf(dir place, name string, n tree.Inode) place {
	at := below(dir, dir.mount, namespace.Absolute(dir.path, name))
	if at.absent = !n.Exists(); at.absent {
		return at
	}
	at.info, at.removed = ufs.Info{Type: ufs.File, Attr: n.Attr()}, isRemoved(n)
	if at.attr = c.seen(dir.mount, at.info.Attr); n.IsDir() {
		at.info.Type = ufs.Dir
	}
	return at
}
