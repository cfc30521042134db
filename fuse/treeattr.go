package fuse

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
)

func (t *treeFS) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.SetAttr(cancel, in, out)
	}
	change, resized := changeOf(in), in.Valid&gofuse.FATTR_SIZE != 0
	if resized {
		if status := t.resize(n, in); status != gofuse.OK {
			return status
		}
		change.MTime = nil // the truncation has set it
	}
	e, err := n.known(), error(nil)
	switch later := n.setLater(change); {
	case resized && change.IsZero() && e == nil:
		e, err = t.trees.Stat(t.fs.req.life, n.inode)
	case resized && change.IsZero(), later && e != nil && change.Mode == nil && change.UID == nil && change.GID == nil:
	default:
		e, err = t.changing(in.Pid).SetAttr(t.fs.req.life, n.mount, n.inode, change, client.XattrsAny)
		t.did(e)
	}
	if err != nil {
		return t.status("setattr", n, err)
	}
	t.fillAttr(&out.Attr, n, e)
	out.SetTimeout(t.answers.give(n, e))
	return gofuse.OK
}

// setLater has the commit that is due set the times of a change. It reports whether one is due.
func (n *treeNode) setLater(c client.AttrChange) bool {
	n.io.Lock()
	defer n.io.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	u := n.unsaved
	if u == nil {
		return false
	}
	if u.ctime = time.Now(); c.MTime != nil {
		u.mtime = *c.MTime
	}
	if c.ATime != nil {
		u.atime = *c.ATime
	}
	return true
}

// resize sets the size. ftruncate(2) is a write; truncate(2) commits, since no close follows it.
func (t *treeFS) resize(n *treeNode, in *gofuse.SetAttrIn) (status gofuse.Status) {
	fence, err := t.fence(in.Pid)
	if err != nil {
		return t.failed("truncate", n, err)
	}
	o := t.fileOf(&in.InHeader, in.Fh)
	byName := in.Valid&gofuse.FATTR_FH == 0 || o == nil || !o.writes
	if byName {
		if o, _, status = t.open(t.fs.req.life, n, &in.Caller, syscall.O_WRONLY); status != gofuse.OK {
			return status
		}
		defer t.leave(o)
	}
	n.io.Lock()
	defer n.io.Unlock()
	if !byName { // the newest version may have another size
		before := n.version
		if e, err := t.trees.Stat(t.fs.req.life, n.inode); err != nil {
			return t.failed("truncate", n, err)
		} else if status := t.refresh(n, e, "truncate"); status != gofuse.OK {
			return status
		} else if n.version != before {
			t.dropPages(n)
		}
	}
	n.open.draft.Fence(fence)
	if err := t.truncate(n, int64(in.Size), in.LockOwner); err != nil || !byName {
		return t.failed("truncate", n, err)
	}
	return t.commit(n)
}

func (t *treeFS) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	if n := t.nodes.get(in.NodeId); n != nil {
		return t.setXattr(in.Pid, n, name, append([]byte{}, value...), xattrCondition(in.Flags))
	}
	return t.fileSystem.SetXAttr(cancel, in, name, value)
}

func xattrCondition(flags uint32) client.XattrCondition {
	switch {
	case flags&unix.XATTR_CREATE != 0:
		return client.XattrsMissing
	case flags&unix.XATTR_REPLACE != 0:
		return client.XattrsPresent
	default:
		return client.XattrsAny
	}
}

func (t *treeFS) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if n := t.nodes.get(in.NodeId); n != nil {
		return t.setXattr(in.Pid, n, name, nil, client.XattrsPresent)
	}
	return t.fileSystem.RemoveXAttr(cancel, in, name)
}

// setXattr sets an extended attribute, or with a nil value removes it.
func (t *treeFS) setXattr(pid uint32, n *treeNode, name string, value []byte, want client.XattrCondition) gofuse.Status {
	if !isKept(name) {
		return gofuse.ENOTSUP
	}
	e, err := t.changing(pid).SetAttr(t.fs.req.life, n.mount, n.inode, client.AttrChange{Xattrs: map[string][]byte{name: value}}, want)
	if t.did(e); errs.KindOf(err) == errs.NotFound {
		return gofuse.ENODATA
	}
	return t.status("setxattr", n, err)
}

func (t *treeFS) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	switch {
	case n == nil:
		return t.fileSystem.GetXAttr(cancel, in, name, dest)
	case !strings.HasPrefix(name, userXattrs):
		return 0, gofuse.ENODATA
	}
	ctx := t.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	var all map[string][]byte
	var err error
	if isKept(name) {
		all, err = t.trees.Xattrs(ctx, n.inode)
	} else {
		all, err = t.ownXattrs(ctx, n, name == XattrCachedBytes || name == XattrWorkers)
	}
	switch value, ok := all[name]; {
	case err != nil:
		return 0, t.status("getxattr", n, err)
	case !ok:
		return 0, gofuse.ENODATA
	default:
		return copyOut(dest, string(value))
	}
}

// ownXattrs returns those of the names user.millrace.*; only if asked to, those about the cache.
func (t *treeFS) ownXattrs(ctx context.Context, n *treeNode, ofCache bool) (map[string][]byte, error) {
	e, err := t.trees.Stat(ctx, n.inode)
	if err != nil {
		return nil, err
	}
	all := map[string][]byte{XattrPath: []byte(e.Path)}
	if e.Inode().Type != typeFile {
		return all, nil
	}
	if all[XattrFileID], all[XattrVersion] = []byte(e.FileID.String()), []byte(e.Tag); !ofCache {
		return all, nil
	}
	e, blocks, err := t.fs.client.Locate(ctx, e.Path)
	if err == nil {
		all[XattrCachedBytes], all[XattrWorkers] = strconv.AppendInt(nil, e.CachedBytes, 10), []byte(workersOf(blocks))
	}
	return all, err
}

func (t *treeFS) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.ListXAttr(cancel, in, dest)
	}
	ctx := t.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	all, err := t.trees.Xattrs(ctx, n.inode)
	if err == nil && t.fs.listXattrs {
		var own map[string][]byte
		own, err = t.ownXattrs(ctx, n, true)
		maps.Copy(all, own)
	}
	if err != nil {
		return 0, t.status("listxattr", n, err)
	}
	var names strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		names.WriteString(name + "\x00")
	}
	return copyOut(dest, names.String())
}
