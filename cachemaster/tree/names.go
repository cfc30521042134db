package tree

import (
	"cmp"
	"slices"
	"strings"
	"syscall"

	"millrace/api"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// maxName is the length of the longest name in bytes, as in Linux.
const maxName = 255

// place is a name in a directory, and what has it.
type place struct {
	dir   Inode
	name  string
	there Inode
	path  string // under write-back
}

func (c *change) place(at *api.TreeName) (p place, err error) {
	if c.volume.GetWriteBack() {
		p, err = c.placeByPath(at)
	} else {
		p.name = string(at.GetName())
		p.dir, err = c.inode(at.GetDir())
	}
	if err == nil {
		err = p.check()
	}
	if err == nil {
		p.there = c.Lookup(p.dir.ID, p.name)
	}
	return p, err
}

// check refuses a name that nothing can have.
func (p place) check() error {
	switch {
	case !p.dir.IsDir():
		return errs.NotDir
	case p.dir.GetLinks() == 0:
		return errs.Errorf(errs.NotFound, "its directory was removed")
	case len(p.name) > maxName:
		return errs.Errorf(errs.Invalid, "a name of %d bytes is too long: at most %d are allowed", len(p.name), maxName)
	case p.name == "" || p.name == "." || p.name == ".." || strings.ContainsAny(p.name, "/\x00"):
		return errs.Errorf(errs.Invalid, "%q is no name of a file", p.name)
	}
	return nil
}

func (c *change) freePlace(at *api.TreeName) (place, error) {
	p, err := c.place(at)
	if err == nil && p.there.Exists() {
		err = errs.Exists
	}
	return p, cmp.Or(err, c.CheckWritable(p.dir))
}

func (c *change) takenPlace(at *api.TreeName, ifTag []byte) (place, error) {
	p, err := c.place(at)
	if err == nil && !p.there.Exists() {
		err = errs.NotFound
	}
	return p, cmp.Or(err, c.CheckWritable(p.there), p.there.checkTag(ifTag))
}

// attach gives n a name, and saves it.
func (c *change) attach(n Inode, at place) {
	c.enter(n, at)
	c.touch(n, at.dir)
}

// enter gives n a name, and saves neither it nor the directory.
func (c *change) enter(n Inode, at place) {
	c.put(entryKey(at.dir.ID, at.name, n), encodeNumber(n.ID))
	if n.GetLinks() == 0 {
		n.Parent, n.Name = at.dir.ID, []byte(at.name)
	} else {
		c.put(key(links, n.ID, at.dir.ID)+at.name, nil)
	}
	if n.Links++; n.IsDir() {
		at.dir.Subdirs++
	}
}

// detach takes the name from what has it, and saves that.
func (c *change) detach(at place) {
	n := at.there
	c.delete(entryKey(at.dir.ID, at.name, n))
	if n.IsDir() {
		at.dir.Subdirs--
	}
	switch n.Links--; {
	case n.GetParent() != at.dir.ID || string(n.GetName()) != at.name:
		c.delete(key(links, n.ID, at.dir.ID) + at.name)
	case n.GetLinks() > 0:
		for _, next := range c.rests(key(links, n.ID), 1) {
			c.delete(key(links, n.ID) + next)
			n.Parent, n.Name = number(next), []byte(next[numberSize:])
		}
	}
	c.touch(n, at.dir)
}

// touch saves an inode whose name in a directory has changed.
func (c *change) touch(n, dir Inode) {
	n.CtimeNs, dir.CtimeNs, dir.MtimeNs = c.now, c.now, c.now
	c.saveInode(n)
	c.saveInode(dir)
}

// remove takes a name away for good. An inode that has no other one stays for those who have it open.
func (c *change) remove(at place) error {
	n := at.there
	if c.HasChildren(n) {
		return errs.NotEmpty
	}
	if c.detach(at); n.GetLinks() == 0 {
		n.Parent, n.Name = c.volume.GetRoot(), []byte(c.Path(at.dir.ID, at.name))
		c.retire(n)
	}
	return nil
}

// retire saves an inode that has lost its last name.
func (c *change) retire(n Inode) {
	c.endProvisional(n)
	c.saveInode(n)
	c.discard(n.ID)
	c.volume.Inodes--
	c.volume.Bytes -= c.charge(n)
}

func (c *change) make(op *api.TreeMake) (Inode, error) {
	at, err := c.freePlace(op.GetAt())
	if err != nil {
		return Inode{}, err
	}
	if op.GetUnnamed() {
		op.Type = syscall.S_IFREG
		defer c.saveInode(c.needInode(at.dir.ID)) // with the times that it has now
	}
	types := []uint32{syscall.S_IFREG, syscall.S_IFDIR, syscall.S_IFLNK, syscall.S_IFIFO, syscall.S_IFSOCK, syscall.S_IFCHR, syscall.S_IFBLK}
	switch target := op.GetTarget(); {
	case !slices.Contains(types, op.GetType()):
		return Inode{}, errs.Errorf(errs.Invalid, "%#o is no type of file", op.GetType())
	case (op.GetType() == syscall.S_IFLNK) != (len(target) > 0) || len(target) > attr.MaxLink || slices.Contains(target, 0):
		return Inode{}, errs.Errorf(errs.Invalid, "the target of a link needs 1 to %d bytes, none of them NUL", attr.MaxLink)
	}
	n := c.newInode(at, op.GetType())
	n.Device, n.Target, n.Opaque, n.ByTarget = op.GetDevice(), op.GetTarget(), op.GetOpaque(), op.GetByTarget()
	if op.GetProvisional() {
		c.beginProvisional(n, op)
	}
	if err := c.saveWith(n, at.dir.inherited(op.GetType(), op.GetAttr())); err != nil {
		return n, err
	}
	if at.dir.GetMode()&syscall.S_ISGID != 0 {
		if n.Gid, n.Unset = at.dir.GetGid(), n.GetUnset()&^uint32(attr.UnsetGID); n.IsDir() {
			n.Mode |= syscall.S_ISGID
		}
		c.saveInode(n)
	}
	if c.noteMade(n, at, op); op.GetUnnamed() {
		return n, c.unname(n, at)
	}
	return n, nil
}

// unname removes a new file, in such a way that it can be linked.
func (c *change) unname(n Inode, at place) error {
	at.there = n
	err := c.remove(at)
	n.Unnamed = c.Counter() // the last number went to its removal
	c.saveInode(n)
	return err
}

// giveFirstName is the reverse of unname.
func (c *change) giveFirstName(n Inode, at place) {
	c.delete(key(removals, n.GetUnnamed()))
	n.Unnamed = 0
	c.attach(n, at)
	c.volume.Inodes++
	c.volume.Bytes += c.charge(n)
	c.nextNumber() // for Verify
	if c.volume.GetWriteBack() {
		c.noteNamed(n, at, true)
	}
}

// newInode makes an inode with a name, the usual mode and the owner of its directory.
func (c *change) newInode(at place, kind uint32) Inode {
	mode := uint32(0o644)
	switch kind {
	case syscall.S_IFDIR:
		mode = 0o755
	case syscall.S_IFLNK:
		mode = 0o777
	}
	id := c.nextNumber()
	n := Inode{id, &api.TreeInode{
		Volume: c.op.GetVolume(), Mode: kind | mode, Uid: at.dir.GetUid(), Gid: at.dir.GetGid(),
		AtimeNs: c.now, MtimeNs: c.now, Version: id, Since: id,
	}}
	if c.volume.GetWriteBack() {
		n.Unset, n.Plain = at.dir.GetUnset()|uint32(attr.UnsetMode), true
	}
	c.attach(n, at)
	c.volume.Inodes++
	return n
}

func (c *change) link(op *api.TreeLink) (Inode, error) {
	n, err := c.inode(op.GetInode())
	at, taken := c.freePlace(op.GetAt())
	switch err = cmp.Or(err, taken); {
	case err != nil:
		return n, err
	case c.CheckWritable(n) != nil: // as between file systems, so that programs copy it instead
		return n, errs.Errorf(errs.CrossStore, "it belongs to a snapshot")
	case n.IsDir():
		return n, errs.Errorf(errs.IsDir, "a directory has only one name")
	case n.GetUnnamed() != 0:
		c.giveFirstName(n, at)
		return n, nil
	case n.GetLinks() == 0:
		return n, errs.NotFound
	}
	c.attach(n, at)
	c.noteLinked(n, at)
	return n, nil
}

func (c *change) unlink(op *api.TreeUnlink) (Inode, error) {
	switch at, err := c.takenPlace(op.GetAt(), op.GetIfTag()); {
	case err != nil:
		return Inode{}, err
	case at.there.IsDir() && !op.GetDir():
		return Inode{}, errs.IsDir
	case !at.there.IsDir() && op.GetDir():
		return Inode{}, errs.NotDir
	default:
		c.pinAt(at.path, at.there)
		if err := c.remove(at); err != nil {
			return Inode{}, err
		}
		c.noteRemoved(at)
		return at.there, nil
	}
}

func (c *change) rename(op *api.TreeRename) (Inode, error) {
	from, err := c.takenPlace(op.GetFrom(), op.GetIfTag())
	to, toErr := c.place(op.GetTo())
	if err = cmp.Or(err, toErr, c.CheckWritable(to.dir), c.CheckWritable(to.there)); err != nil {
		return Inode{}, err
	}
	if err := c.checkRename(op, from, to); err != nil || from.there.ID == to.there.ID {
		return from.there, err
	}
	moved, err := c.movedKeys(from, to, op)
	if err != nil {
		return Inode{}, err
	}
	if to.dir.ID == from.dir.ID {
		to.dir = from.dir
	}
	switch {
	case op.GetExchange():
		c.detach(to)
	case to.there.Exists():
		c.pinAt(to.path, to.there)
		if err := c.remove(to); err != nil {
			return Inode{}, err
		}
	}
	c.detach(from)
	c.attach(from.there, to)
	if op.GetExchange() {
		c.attach(to.there, from)
	}
	if c.noteMoved(moved, from); op.GetMadeBelow() && c.volume.GetWriteBack() {
		c.carryKeys(from.path+"/", to.path+"/")
	}
	return from.there, nil
}

// checkRename refuses what rename(2) refuses, but for a directory in the way that is not empty.
func (c *change) checkRename(op *api.TreeRename, from, to place) error {
	switch {
	case op.GetNoReplace() && to.there.Exists():
		return errs.Errorf(errs.Exists, "the new name already exists")
	case op.GetExchange() && !to.there.Exists():
		return errs.NotFound
	case c.holds(from.there, to.dir), op.GetExchange() && c.holds(to.there, from.dir):
		return errs.Errorf(errs.Invalid, "a directory cannot be moved into itself")
	case op.GetExchange() || !to.there.Exists():
		return nil
	case c.holds(to.there, from.dir):
		return errs.NotEmpty
	case from.there.IsDir() && !to.there.IsDir():
		return errs.NotDir
	case !from.there.IsDir() && to.there.IsDir():
		return errs.IsDir
	}
	return nil
}

// holds reports whether dir is n or lies below it.
func (c *change) holds(n, dir Inode) bool {
	for n.IsDir() && dir.ID != n.ID && dir.GetParent() != 0 {
		dir = c.needInode(dir.GetParent())
	}
	return dir.ID == n.ID
}
