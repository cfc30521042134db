package tree

import (
	"fmt"
	"iter"
	"strings"
	"syscall"
	"time"

	"millrace/api"
	"millrace/internal/attr"
	"millrace/ufs"
)

// A file whose key somebody else has written moves below ufs.ConflictsDir, and is uploaded from
// there as any other. The conflict is reported while the file has that name.

// Conflict is a file that could not keep its path.
type Conflict struct {
	Path, SavedAs string
	TimeNs        int64
}

// Conflicts yields those of a volume in the order of SavedAs, from one on.
func (t *Tx) Conflicts(volume uint64, from string) iter.Seq[Conflict] {
	return func(yield func(Conflict) bool) {
		for saved, value := range t.scan(key(conflicts, volume), from) {
			if at, p := splitNumber(string(value)); !yield(Conflict{Path: p, SavedAs: saved, TimeNs: int64(at)}) {
				return
			}
		}
	}
}

func (c *change) forgetConflict(savedAs string) {
	if c.volume.GetConflicts() == 0 {
		return
	}
	if k := key(conflicts, c.op.GetVolume()) + savedAs; c.get(k) != nil {
		c.delete(k)
		c.volume.Conflicts--
	}
}

// moveAside gives k back to the under-store, and its file another name.
func (c *change) moveAside(k *Key, n Inode) {
	c.attachAside(n, k.Name, k.GetPending())
	c.drop(k, n)
}

// saveDropped gives a file a name again that has left the tree while a writer had it open.
func (c *change) saveDropped(n Inode) {
	n.Dropped = false
	c.volume.Inodes++
	c.volume.Bytes += c.ownBytes(n)
	c.attachAside(n, string(n.GetName()), &api.TreeBacklog{})
}

func (c *change) attachAside(n Inode, p string, backlog *api.TreeBacklog) {
	unique := fmt.Sprintf("%s-%d", time.Unix(0, c.now).UTC().Format("20060102T150405Z"), c.nextNumber())
	names := append([]string{ufs.ConflictsDir, unique}, strings.Split(p, "/")...)
	at := place{dir: c.needInode(c.volume.GetRoot())}
	if top := c.Lookup(at.dir.ID, ufs.ConflictsDir); top.Exists() && !top.IsDir() {
		names[0] += "-" + unique
	}
	if len(p) > MaxKey/2 {
		names = append(names[:2], names[len(names)-1])
	}
	for i, name := range names {
		if at.name, at.path = name, ufs.Join(at.path, name); i < len(names)-1 {
			at.dir = c.dirAside(at, n, name == unique)
		}
	}
	n.Plain = false
	c.attach(n, at)
	c.put(key(conflicts, n.GetVolume())+at.path, append(encodeNumber(uint64(c.now)), p...))
	c.volume.Conflicts++
	c.touchKey(c.key(at.path), n, backlog)
}

// dirAside returns the directory at a place, which it may have made for a file. A private one
// stands in for the directories that have kept others from that file.
func (c *change) dirAside(at place, file Inode, private bool) Inode {
	if dir := c.Lookup(at.dir.ID, at.name); dir.Exists() {
		return dir
	}
	dir := c.newInode(at, syscall.S_IFDIR)
	if private && attr.Unset(file.GetUnset())&attr.UnsetUID == 0 {
		dir.Mode, dir.Uid, dir.Gid, dir.Unset = syscall.S_IFDIR|0o700, file.GetUid(), file.GetGid(), 0
		c.saveInode(dir)
	}
	c.touchKey(c.key(at.path+"/"), dir, &api.TreeBacklog{Closed: true})
	return dir
}
