package tree

import (
	"cmp"
	"iter"
	"strings"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// wipeBudget bounds the names that one step removes.
const wipeBudget = 512

// Nodes yields the names that a copy of a tree has, each with its inode. It leaves out the snapshots in
// there, or each one of a schedule would have all earlier ones.
func (t *Tx) Nodes(top Inode) iter.Seq2[*api.TreeNode, Inode] {
	return func(yield func(*api.TreeNode, Inode) bool) {
		w := &nodeWalk{Tx: t, yield: yield, linked: make(map[uint64]uint64)}
		w.visit(0, "", top)
	}
}

// Node returns a node without a name that has n, which loses its own, and its extended attributes.
func (t *Tx) Node(n Inode) *api.TreeNode {
	node := &api.TreeNode{Inode: n.TreeInode}
	if n.Parent, n.Name, n.Draft = 0, nil, 0; n.GetXattrBytes() > 0 {
		for name, value := range t.scan(key(xattrs, n.ID), "") {
			node.Xattrs = append(node.Xattrs, &api.Xattr{Name: []byte(name), Value: append([]byte{}, value...)})
		}
	}
	return node
}

type nodeWalk struct {
	*Tx

	yield  func(*api.TreeNode, Inode) bool
	next   uint64            // index
	linked map[uint64]uint64 // the indexes of inodes with several names
}

// visit yields a name in the directory with an index, and all below it.
func (w *nodeWalk) visit(dir uint64, name string, n Inode) (more bool) {
	index, again := w.linked[n.ID]
	node := &api.TreeNode{}
	if !again {
		node, index = w.Node(n), w.next
		if w.next++; n.GetLinks() > 1 {
			w.linked[n.ID] = index
		}
	}
	node.Index, node.Dir, node.Name = index, dir, []byte(name)
	if more = w.yield(node, n); !more || !n.IsDir() {
		return more
	}
	for k, child := range w.Children(n.ID, "") {
		if (n.GetReadOnly() || !child.GetReadOnly()) && !w.visit(index, strings.TrimSuffix(k, "/"), child) {
			return false
		}
	}
	return true
}

// hide saves the root of a job's tree without an entry. Calls by inode are authorized by path, so
// it has that of the job's target, as a removed inode has its last one.
func (c *change) hide(root Inode, job Snapshot) {
	root.Parent, root.Name, root.Links = c.volume.GetRoot(), job.GetTarget(), 1
	c.saveInode(root)
}

// addNodes reads little, since writers wait meanwhile: new inodes come in the order of their
// indexes, and names in that of their directories.
func (c *change) addNodes(job Snapshot, nodes []*api.TreeNode) error {
	var dir Inode
	for _, node := range nodes {
		n, err := c.nodeInode(job, node)
		if id := job.GetRoot() + node.GetDir(); err == nil && dir.ID != id && n.ID != job.GetRoot() {
			dir, err = c.Inode(id)
		}
		if err == nil {
			err = c.nameNode(job, n, place{dir: dir, name: string(node.GetName())})
		}
		if err != nil {
			return errs.Wrap(err, "add", string(node.GetName()))
		}
	}
	return nil
}

// nodeInode returns the inode that a node makes, or gives a further name.
func (c *change) nodeInode(job Snapshot, node *api.TreeNode) (Inode, error) {
	n := Inode{job.GetRoot() + node.GetIndex(), node.GetInode()}
	switch {
	case !n.Exists() && node.GetIndex() < job.GetAdded():
		if n, _ = c.Inode(n.ID); n.Exists() && !n.IsDir() {
			return n, nil
		}
	case n.Exists() && node.GetIndex() == job.GetAdded() && job.GetAdded() < job.GetNumbers():
		job.Added++
		return n, c.fillNode(job, n, node)
	}
	return n, errs.Errorf(errs.Invalid, "its number is not the next one, or that of a file")
}

func (c *change) nameNode(job Snapshot, n Inode, at place) error {
	if n.ID == job.GetRoot() {
		c.hide(n, job)
		return nil
	}
	if err := at.check(); err != nil || at.dir.GetSnapshot() != job.ID {
		return cmp.Or[error](err, errs.Invalid)
	}
	// The names of another tree cannot collide.
	if job.GetMethod() != api.SnapshotMethod_SNAPSHOT_METHOD_SHARE && c.Lookup(at.dir.ID, at.name).Exists() {
		return errs.Exists
	}
	c.enter(n, at)
	if c.saveInode(n); n.IsDir() {
		c.saveInode(at.dir)
	}
	return nil
}

// fillNode completes an inode that has no name yet.
func (c *change) fillNode(job Snapshot, n Inode, node *api.TreeNode) error {
	n.Volume, n.Snapshot, n.ReadOnly = job.GetVolume(), job.ID, !job.GetClone()
	n.Links, n.Subdirs, n.XattrBytes, n.Flocked, n.RangeLocked, n.Provisional = 0, 0, 0, false, false, false
	n.Edited, n.Unclosed, n.Log, n.Truncations, n.Reservations, n.Reserved = false, false, false, nil, nil, 0
	n.Version, n.Since = cmp.Or(n.GetVersion(), n.ID), cmp.Or(n.GetSince(), n.ID)
	c.volume.Inodes++
	for _, x := range node.GetXattrs() {
		if err := c.setXattr(n, x); err != nil {
			return err
		}
	}
	return c.giveBytes(n, node.GetOrigin())
}

// giveBytes makes an inode a user of its content, or of a new one with an origin.
func (c *change) giveBytes(n Inode, origin *api.StoredObject) (err error) {
	switch {
	case origin.GetSize() < 0 || origin.GetSize() > block.MaxWritten:
		return errs.Errorf(errs.Invalid, "a file may have up to %d bytes", int64(block.MaxWritten))
	case origin != nil:
		c.readFromOrigin(n, origin)
	case n.GetContent() != 0:
		err = c.share(n)
	}
	n.FirstContent = n.GetContent()
	return err
}

// replaceNode is for a file whose object was replaced or removed before it was copied.
func (c *change) replaceNode(job Snapshot, node *api.TreeNode) error {
	n, err := c.inode(job.GetRoot() + node.GetIndex())
	switch {
	case err != nil || n.GetSnapshot() != job.ID || n.GetContent() == 0 || n.GetLinks() != 1:
		return cmp.Or[error](err, errs.Invalid)
	case node.GetOrigin() == nil && node.GetIndex() == 0:
		return errs.NotFound
	case node.GetOrigin() == nil:
		return c.remove(place{dir: c.needInode(n.GetParent()), name: string(n.GetName()), there: n})
	}
	c.discard(n.GetContent())
	n.MtimeNs = node.GetInode().GetMtimeNs()
	err = c.giveBytes(n, node.GetOrigin())
	c.saveInode(n)
	return err
}

// wipe removes a part of a job's tree, and ends the attempt that has built it.
func (c *change) wipe(job Snapshot) error {
	job.Attempt, job.Frozen = 0, 0
	if root, _ := c.Inode(job.GetRoot()); root.Exists() {
		if budget := wipeBudget; !c.empty(root, &budget) {
			c.result.Id = root.ID
			return nil
		}
		root.Links = 0
		c.retire(root)
	}
	if job.Root, job.Numbers, job.Added = 0, 0, 0; !job.Creating() {
		job.EndedNs = cmp.Or(c.now, 1)
	}
	return nil
}

// empty removes what is below a directory, and reports whether the budget was enough.
func (c *change) empty(dir Inode, budget *int) bool {
	for _, k := range c.rests(key(entries, dir.ID), *budget) {
		at := place{dir: dir, name: strings.TrimSuffix(k, "/"), there: c.needInode(number(c.get(key(entries, dir.ID) + k)))}
		if at.there.IsDir() && !c.empty(at.there, budget) || c.remove(at) != nil {
			return false
		}
		if *budget--; *budget == 0 {
			return false
		}
	}
	return true
}
