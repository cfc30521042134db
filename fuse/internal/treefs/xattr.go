package treefs

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

// SetXAttr implements dispatch.Changer.
func (t *FS) SetXAttr(_ <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	return t.setXattr(in.Pid, n, name, append([]byte{}, value...), fileattr.XattrCondition(in.Flags))
}

// RemoveXAttr implements dispatch.Changer.
func (t *FS) RemoveXAttr(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	return t.setXattr(in.Pid, n, name, nil, client.XattrsPresent)
}

// setXattr sets an extended attribute, or with a nil value removes it.
func (t *FS) setXattr(pid uint32, n *node, name string, value []byte, want client.XattrCondition) gofuse.Status {
	if !fileattr.IsKept(name) {
		return gofuse.ENOTSUP
	}
	if t.mustLookAgain(pid, n) {
		return kernel.Retry
	}
	e, err := t.Changing(pid).SetAttr(t.Req.Life, n.mount, n.inode, client.AttrChange{Xattrs: map[string][]byte{name: value}}, want)
	if t.did(e); errs.KindOf(err) == errs.NotFound {
		return gofuse.ENODATA
	}
	return t.status("setxattr", n, err)
}

// GetXAttr implements dispatch.Nodes.
func (t *FS) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	if !strings.HasPrefix(name, fileattr.UserXattrs) {
		return 0, gofuse.ENODATA
	}
	ctx := t.Req.Context(cancel, in.Pid)
	defer ctx.End()
	var all map[string][]byte
	var err error
	if fileattr.IsKept(name) {
		all, err = t.Leader.Xattrs(ctx, n.inode)
	} else {
		all, err = t.ownXattrs(ctx, n, name == fileattr.XattrCachedBytes || name == fileattr.XattrWorkers)
	}
	switch value, ok := all[name]; {
	case err != nil:
		return 0, t.status("getxattr", n, err)
	case !ok:
		return 0, gofuse.ENODATA
	default:
		return fileattr.CopyOut(dest, string(value))
	}
}

// ownXattrs returns those of the names user.millrace.*; only if asked to, those about the cache.
func (t *FS) ownXattrs(ctx context.Context, n *node, ofCache bool) (map[string][]byte, error) {
	e, err := t.Leader.Stat(ctx, n.inode)
	if err != nil {
		return nil, err
	}
	all := map[string][]byte{fileattr.XattrPath: []byte(e.Path)}
	if e.Inode().Type != fileattr.TypeFile {
		return all, nil
	}
	if all[fileattr.XattrFileID], all[fileattr.XattrVersion] = []byte(e.FileID.String()), []byte(e.Tag); !ofCache {
		return all, nil
	}
	e, blocks, err := t.Client.Locate(ctx, e.Path)
	if err == nil {
		all[fileattr.XattrCachedBytes], all[fileattr.XattrWorkers] = strconv.AppendInt(nil, e.CachedBytes, 10), []byte(fileattr.WorkersOf(blocks))
	}
	return all, err
}

// ListXAttr implements dispatch.Nodes.
func (t *FS) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	ctx := t.Req.Context(cancel, in.Pid)
	defer ctx.End()
	all, err := t.Leader.Xattrs(ctx, n.inode)
	if err == nil && t.ListXattrs {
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
	return fileattr.CopyOut(dest, names.String())
}
