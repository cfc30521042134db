package tree

import (
	"iter"

	"millrace/api"
	"millrace/internal/errs"
)

// A provisional file has its name and attributes, and waits for its first commit. Write-back never
// uploads it: its keys lose their objects, and then stay open. The leader removes one that has lost its writer.

var errProvisional error = errs.Errorf(errs.Busy, "another writer is creating the file").WithHint("wait for its close")

// Provisional yields the numbers of all provisional files.
func (t *Tx) Provisional() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for rest := range t.scan(key(provisional), "") {
			if !yield(number(rest)) {
				return
			}
		}
	}
}

// beginProvisional marks a new inode before it gets the attributes of op.
func (c *change) beginProvisional(n Inode, op *api.TreeMake) {
	n.Provisional, op.Plain = true, !n.isChangedBy(op.GetAttr(), c.now) // as if a commit had made it
	c.put(key(provisional, n.ID), nil)
}

// endProvisional is for an inode that is committed or removed. The caller saves it.
func (c *change) endProvisional(n Inode) {
	if n.GetProvisional() {
		n.Provisional = false
		c.delete(key(provisional, n.ID))
	}
}

// provisional compares the table with the inodes that it names.
func (v *verifier) provisional() {
	for id := range v.owners(provisional) {
		if v.Tx().get(key(provisional, id)) != nil && !v.peek(id).GetProvisional() {
			v.problem(Inode{}, "inode %d is listed as provisional, and is not", id)
		}
	}
}
