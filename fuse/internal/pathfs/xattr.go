package pathfs

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/internal/errs"
)

// GetXAttr implements dispatch.Nodes.
func (f *FS) GetXAttr(cancel <-chan struct{}, header *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	defer f.steady(header.NodeId).Unlock()
	n := f.table.get(header.NodeId)
	if n == nil {
		return 0, gofuse.Status(syscall.ESTALE)
	}
	if !strings.HasPrefix(name, fileattr.UserXattrs) {
		return 0, gofuse.ENODATA
	}
	ctx := f.Req.Context(cancel, header.Pid)
	defer ctx.End()
	value, ok, err := f.xattr(ctx, n, name)
	switch {
	case err != nil:
		return 0, f.Faults.Status("getxattr", n.path(), err)
	case !ok:
		return 0, gofuse.ENODATA
	}
	return fileattr.CopyOut(dest, value)
}

// xattr returns the value of an attribute; ok is false if there is none.
func (f *FS) xattr(ctx context.Context, n *node, name string) (value string, ok bool, err error) {
	if !strings.HasPrefix(name, fileattr.OwnXattrs) {
		all, err := f.keptXattrs(ctx, n)
		kept, ok := all[name]
		return string(kept), ok, err
	}
	if name == fileattr.XattrPath {
		return n.path(), true, nil
	}
	if !f.hasVersion(n) {
		return "", false, nil
	}
	switch name {
	case fileattr.XattrFileID:
		v, _ := f.table.state(n)
		return v.fileID.String(), true, nil
	case fileattr.XattrVersion:
		e, err := f.cachedEntry(ctx, n)
		if err != nil {
			return "", false, err
		}
		return e.Tag, true, nil
	case fileattr.XattrCachedBytes:
		e, err := f.restat(ctx, n, client.StatOptions{WithCached: true})
		if err != nil {
			return "", false, err
		}
		return strconv.FormatInt(e.CachedBytes, 10), true, nil
	case fileattr.XattrWorkers:
		e, blocks, err := f.Client.Locate(ctx, n.path())
		if err != nil {
			return "", false, err
		}
		if !f.table.stillIs(n, e) {
			f.Entries.Drop(n.path())
			return "", false, errs.E(errs.Stale, "locate", n.path(), nil)
		}
		return fileattr.WorkersOf(blocks), true, nil
	}
	header, ok := strings.CutPrefix(name, fileattr.XattrHeader)
	if !ok {
		return "", false, nil
	}
	all, err := f.headers(ctx, n)
	value, ok = all[header]
	return value, ok, err
}

// headers returns the metadata of a node's object; nil if it has none.
func (f *FS) headers(ctx context.Context, n *node) (map[string]string, error) {
	e, err := f.cachedEntry(ctx, n)
	if err != nil {
		return nil, err
	}
	file, err := f.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Metadata(ctx, client.MetadataOptions{})
}

// cachedEntry returns the entry of a node's version, from the masters only if need be.
func (f *FS) cachedEntry(ctx context.Context, n *node) (*client.Entry, error) {
	if a, ok := f.Entries.Get(n.path()); ok && a.Entry != nil && f.table.stillIs(n, a.Entry) {
		return a.Entry, nil
	}
	return f.restat(ctx, n, client.StatOptions{WithTicket: true})
}

// restat asks the masters about a node; another version is errs.Stale.
func (f *FS) restat(ctx context.Context, n *node, o client.StatOptions) (*client.Entry, error) {
	asked := time.Now()
	e, err := f.Entries.Stat(ctx, n.path(), asked, o)
	if err != nil {
		return nil, err
	}
	if !f.table.stillIs(n, e) {
		return nil, errs.E(errs.Stale, "stat", n.path(), nil)
	}
	return e, nil
}

// ListXAttr implements dispatch.Nodes.
func (f *FS) ListXAttr(cancel <-chan struct{}, header *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	defer f.steady(header.NodeId).Unlock()
	n := f.table.get(header.NodeId)
	if n == nil {
		return 0, gofuse.Status(syscall.ESTALE)
	}
	ctx := f.Req.Context(cancel, header.Pid)
	defer ctx.End()
	kept, err := f.keptXattrs(ctx, n)
	if err != nil {
		return 0, f.Faults.Status("listxattr", n.path(), err)
	}
	names := slices.Sorted(maps.Keys(kept))
	if f.ListXattrs { // else who copies all attributes of a file is not to take these along
		names = append(names, fileattr.XattrPath)
		if f.hasVersion(n) {
			names = append(names, fileattr.XattrFileID, fileattr.XattrVersion, fileattr.XattrCachedBytes, fileattr.XattrWorkers)
			headers, err := f.headers(ctx, n)
			if err != nil {
				return 0, f.Faults.Status("listxattr", n.path(), err)
			}
			for _, name := range slices.Sorted(maps.Keys(headers)) {
				names = append(names, fileattr.XattrHeader+name)
			}
		}
	}
	if len(names) == 0 {
		return 0, gofuse.OK
	}
	return fileattr.CopyOut(dest, strings.Join(names, "\x00")+"\x00")
}

// hasVersion reports whether a node is a file that is not being written.
func (f *FS) hasVersion(n *node) bool {
	if v, _ := f.table.state(n); v.draft != nil {
		v.draft.awaitRelease()
	}
	v, _ := f.table.state(n)
	return !n.dir && !n.link && v.draft == nil
}

// keptXattrs returns the extended attributes that the under-store has of a node, or gets
// with the next commit.
func (f *FS) keptXattrs(ctx context.Context, n *node) (map[string][]byte, error) {
	v, _ := f.table.state(n)
	c, ok := f.Client.(Client)
	if !ok || v.Attr == nil || v.Attr.ReadOnly || v.Attr.Indexed && v.draft != nil || n.link {
		return nil, nil
	}
	var pending map[string][]byte
	if v.draft != nil {
		pending = v.draft.pendingAttr().Xattrs
	}
	all := make(map[string][]byte)
	if !n.removed.Load() && (v.draft == nil || v.draft.writer.Entry() != nil) {
		stored, err := c.Xattrs(ctx, n.path())
		if err != nil && errs.KindOf(err) != errs.Unsupported {
			return nil, err
		}
		maps.Copy(all, stored)
	}
	for name, value := range pending {
		if all[name] = value; value == nil {
			delete(all, name)
		}
	}
	maps.DeleteFunc(all, func(name string, _ []byte) bool { return !fileattr.IsKept(name) })
	return all, nil
}
