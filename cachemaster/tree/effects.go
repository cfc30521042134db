package tree

import (
	"strings"

	"millrace/api"
	"millrace/api/wire"
	"millrace/ufs"
)

// What the leader needs for read leases: which answers may be cached, and which of them an operation may outdate.

// Effects is what an operation may change of the inodes that are Leasable, and of the names in those. Paths are
// below the root of its volume.
type Effects struct {
	// Dirs may get other names or attributes.
	Dirs []string
	// Files are inodes that may change, wherever they are by then, and Parents the directories of those that are leasable now.
	Files   []uint64
	Parents []string
	// Trees may be moved or removed with all that is below them, and Removed only if they are empty. Closed may get
	// another mode, owner or ACL.
	Trees, Removed, Closed []string
}

// Leasable reports whether answers about the inode at a path may be cached under the lease of one directory: its
// own, or that of the directory which has the file. Files that are being changed are left out, so that their
// changes recall nothing. So are the directories of write-back, where the under-store has a say.
func (t *Tx) Leasable(n Inode, path string) bool {
	switch {
	case n.GetLinks() != 1, n.IsDir() && t.Volume(n.GetVolume()).GetWriteBack():
		return false
	case n.GetRangeLocked(), n.GetFlocked(), n.GetUnclosed(), n.GetProvisional(), len(n.GetTruncations()) > 0:
		return false
	}
	return n.GetSnapshot() == 0 || t.At(n.GetVolume(), path).ID == n.ID // else it is in a hidden tree
}

// Effects returns those of an operation that is about to be proposed.
func (t *Tx) Effects(op *api.TreeOp) Effects {
	e := &effects{t: t, op: op}
	for _, at := range Names(op) {
		e.name(at)
	}
	e.inode(wire.InodeOf(op))
	if l := op.GetLock(); wire.ToRanges(l.GetRanges()).HasExclusive() {
		e.inode(t.Held(Lock{op.GetStamp().GetSession(), l}).GetInode())
	}
	for _, step := range op.GetKeySteps().GetSteps() {
		e.keyStep(step)
	}
	if step := op.GetSnapshot(); step.GetPublish() != nil {
		e.name(t.Job(step.GetId()).GetAt())
	} else if step.GetRemove() {
		if root, _ := t.Inode(t.Snapshot(step.GetId()).GetRoot()); root.Exists() {
			e.tree(t.pathOf(root))
		}
	}
	return e.Effects
}

type effects struct {
	Effects

	t  *Tx
	op *api.TreeOp
}

func (t *Tx) pathOf(n Inode) string { return t.Path(n.GetParent(), string(n.GetName())) }

func dirOf(p string) string {
	dir, _ := ufs.Split(p)
	return dir
}

func (e *effects) name(at *api.TreeName) {
	p := string(at.GetPath())
	if !e.t.Volume(e.op.GetVolume()).GetWriteBack() {
		p = e.t.Path(at.GetDir(), string(at.GetName()))
	} else if e.op.GetMake() != nil || e.op.GetLink() != nil { // nobody caches that a name is free
		return
	}
	switch e.Dirs = append(e.Dirs, dirOf(p)); {
	case e.op.GetRename() != nil:
		e.Trees = append(e.Trees, p)
	case e.op.GetUnlink() != nil:
		e.Removed = append(e.Removed, p)
	default:
		e.attributes(p)
	}
}

func (e *effects) tree(p string) { e.Dirs, e.Trees = append(e.Dirs, dirOf(p)), append(e.Trees, p) }

func (e *effects) attributes(p string) {
	if a := e.op.GetSetAttr().GetAttr(); a != nil && (a.Mode != nil || a.Uid != nil || a.Gid != nil || a.Acl != nil) {
		e.Closed = append(e.Closed, p)
	}
}

func (e *effects) inode(id uint64) {
	if id == 0 {
		return
	}
	n, _ := e.t.Inode(id)
	p := e.t.pathOf(n)
	if n.IsDir() {
		e.Dirs = append(e.Dirs, p)
		e.attributes(p)
	} else if e.Files = append(e.Files, id); e.t.Leasable(n, p) {
		e.Parents = append(e.Parents, dirOf(p))
	}
}

func (e *effects) keyStep(step *api.TreeKeyStep) {
	name := string(step.GetKey())
	switch step.GetKind() {
	case api.TreeKeyStep_KIND_STALE, api.TreeKeyStep_KIND_CHECKED, api.TreeKeyStep_KIND_EVICT, api.TreeKeyStep_KIND_DISCARD:
		e.tree(strings.TrimSuffix(name, "/"))
	case api.TreeKeyStep_KIND_TIDY: // it fills the holes of a file, or has that leave the tree
		k := e.t.Key(e.op.GetVolume(), name)
		if n := e.t.InodeOf(k); !step.GetInUse() && (k.MayLeave(e.op.GetTimeNs()) || n.GetBytes() != n.GetSize()) {
			e.inode(n.ID)
		}
	default:
	}
}
