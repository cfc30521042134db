package snapshots

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
)

// listTree spools a native tree as it is at one instant.
func (a *attempt) listTree(ctx context.Context) error {
	var seen errgroup.Group
	err := a.s.Store.TreesAtOnce(func(t *tree.Tx) error {
		thaw := &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Seen{Seen: t.Counter()}}
		seen.Go(func() error { // a transaction must not wait for Raft
			_, err := a.step(ctx, thaw)
			return err
		})
		top, err := t.Resolve(a.source.Mount.ID, a.source.Path, true)
		if err != nil {
			return err
		}
		w := &treeWalk{attempt: a, t: t, linked: make(map[uint64]uint64)}
		return w.visit(ctx, 0, "", top)
	})
	return cmp.Or(seen.Wait(), err)
}

type treeWalk struct {
	*attempt

	t      *tree.Tx
	linked map[uint64]uint64 // the indexes of inodes with several names
}

// visit spools a name in the directory with an index, and all below it. It leaves out the
// snapshots in there, or each of a schedule would have all earlier ones.
func (w *treeWalk) visit(ctx context.Context, dir uint64, name string, n tree.Inode) error {
	node := &api.TreeNode{Dir: dir, Name: []byte(name)}
	var again bool
	if node.Index, again = w.linked[n.ID]; !again {
		w.fill(node, n)
	}
	if err := cmp.Or(w.note(node, n.GetSize()), ctx.Err()); err != nil || !n.IsDir() {
		if n.GetLinks() > 1 {
			w.linked[n.ID] = node.GetIndex()
		}
		return err
	}
	for key, child := range w.t.Children(n.ID, "") {
		if child.GetReadOnly() && !n.GetReadOnly() {
			continue
		}
		if err := w.visit(ctx, node.GetIndex(), strings.TrimSuffix(key, "/"), child); err != nil {
			return err
		}
	}
	return nil
}

func (w *treeWalk) fill(node *api.TreeNode, n tree.Inode) {
	node.Inode, n.Parent, n.Name = n.TreeInode, 0, nil
	n.Opaque = n.GetOpaque() || w.job.GetConfined() && access.LeadsAnywhere(string(n.GetTarget()))
	if n.GetXattrBytes() == 0 {
		return
	}
	all := w.t.Xattrs(n.ID)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		node.Xattrs = append(node.Xattrs, &api.Xattr{Name: []byte(name), Value: all[name]})
	}
}
