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

	"millrace/client"
	"millrace/internal/errs"
)

// The extended attributes of a mounted file; a directory has the path alone. They are
// read by these names, and listed where Config.ListXattrs says so.
const (
	XattrPath        = "user.millrace.path"         // in the namespace
	XattrFileID      = "user.millrace.file_id"      // 32 hexadecimal digits
	XattrVersion     = "user.millrace.version"      // the version tag
	XattrCachedBytes = "user.millrace.cached_bytes" // decimal, over all workers
	XattrWorkers     = "user.millrace.workers"      // IDs of those that have cached bytes, by commas
	// XattrHeader, followed by the name of a header in lower case, is what S3 stores with an
	// object, such as content-type or x-amz-meta-owner.
	XattrHeader = "user.millrace.header."
)

// How the names of extended attributes begin. Beside ACLs, those of users alone are kept: the others
// are asked for by the kernel and by ls all the time, and would grant rights.
const (
	userXattrs = "user."
	ownXattrs  = "user.millrace."
)

func (f *fsys) GetXAttr(cancel <-chan struct{}, header *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	n := f.table.get(header.NodeId)
	if n == nil {
		return 0, gofuse.Status(syscall.ESTALE)
	}
	if !strings.HasPrefix(name, userXattrs) {
		return 0, gofuse.ENODATA
	}
	ctx := f.req.context(cancel, header.Pid)
	defer ctx.end()
	value, ok, err := f.xattr(ctx, n, name)
	switch {
	case err != nil:
		return 0, f.faults.status("getxattr", n.path(), err)
	case !ok:
		return 0, gofuse.ENODATA
	}
	return copyOut(dest, value)
}

// xattr returns the value of an attribute; ok is false if there is none.
func (f *fsys) xattr(ctx context.Context, n *node, name string) (value string, ok bool, err error) {
	if !strings.HasPrefix(name, ownXattrs) {
		all, err := f.keptXattrs(ctx, n)
		kept, ok := all[name]
		return string(kept), ok, err
	}
	if name == XattrPath {
		return n.path(), true, nil
	}
	if !f.hasVersion(n) {
		return "", false, nil
	}
	switch name {
	case XattrFileID:
		v, _ := f.table.state(n)
		return v.fileID.String(), true, nil
	case XattrVersion:
		e, err := f.cachedEntry(ctx, n)
		if err != nil {
			return "", false, err
		}
		return e.Tag, true, nil
	case XattrCachedBytes:
		e, err := f.restat(ctx, n, client.StatOptions{WithCached: true})
		if err != nil {
			return "", false, err
		}
		return strconv.FormatInt(e.CachedBytes, 10), true, nil
	case XattrWorkers:
		e, blocks, err := f.client.Locate(ctx, n.path())
		if err != nil {
			return "", false, err
		}
		if !f.table.stillIs(n, e) {
			f.entries.Drop(n.path())
			return "", false, errs.E(errs.Stale, "locate", n.path(), nil)
		}
		return workersOf(blocks), true, nil
	}
	header, ok := strings.CutPrefix(name, XattrHeader)
	if !ok {
		return "", false, nil
	}
	all, err := f.headers(ctx, n)
	value, ok = all[header]
	return value, ok, err
}

// headers returns the metadata of a node's object; nil if it has none.
func (f *fsys) headers(ctx context.Context, n *node) (map[string]string, error) {
	e, err := f.cachedEntry(ctx, n)
	if err != nil {
		return nil, err
	}
	file, err := f.client.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if d, ok := file.(describer); ok {
		if all, err := d.Metadata(ctx, client.MetadataOptions{}); errs.KindOf(err) != errs.Unsupported {
			return all, err
		}
	}
	return nil, nil
}

// cachedEntry returns the entry of a node's version, from the masters only if need be.
func (f *fsys) cachedEntry(ctx context.Context, n *node) (*client.Entry, error) {
	if a, ok := f.entries.Get(n.path()); ok && a.Entry != nil && f.table.stillIs(n, a.Entry) {
		return a.Entry, nil
	}
	return f.restat(ctx, n, client.StatOptions{WithTicket: true})
}

// restat asks the masters about a node; another version is errs.Stale.
func (f *fsys) restat(ctx context.Context, n *node, o client.StatOptions) (*client.Entry, error) {
	asked := time.Now()
	e, err := f.entries.Stat(ctx, n.path(), asked, o)
	if err != nil {
		return nil, err
	}
	if !f.table.stillIs(n, e) {
		return nil, errs.E(errs.Stale, "stat", n.path(), nil)
	}
	return e, nil
}

func workersOf(blocks []client.BlockLocation) string {
	var ids []string
	for _, b := range blocks {
		ids = append(ids, b.Workers...)
	}
	slices.Sort(ids)
	return strings.Join(slices.Compact(ids), ",")
}

func (f *fsys) ListXAttr(cancel <-chan struct{}, header *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	n := f.table.get(header.NodeId)
	if n == nil {
		return 0, gofuse.Status(syscall.ESTALE)
	}
	ctx := f.req.context(cancel, header.Pid)
	defer ctx.end()
	kept, err := f.keptXattrs(ctx, n)
	if err != nil {
		return 0, f.faults.status("listxattr", n.path(), err)
	}
	names := slices.Sorted(maps.Keys(kept))
	if f.listXattrs { // else who copies all attributes of a file is not to take these along
		names = append(names, XattrPath)
		if f.hasVersion(n) {
			names = append(names, XattrFileID, XattrVersion, XattrCachedBytes, XattrWorkers)
			headers, err := f.headers(ctx, n)
			if err != nil {
				return 0, f.faults.status("listxattr", n.path(), err)
			}
			for _, name := range slices.Sorted(maps.Keys(headers)) {
				names = append(names, XattrHeader+name)
			}
		}
	}
	if len(names) == 0 {
		return 0, gofuse.OK
	}
	return copyOut(dest, strings.Join(names, "\x00")+"\x00")
}

// hasVersion reports whether a node is a file that is not being written.
func (f *fsys) hasVersion(n *node) bool {
	if v, _ := f.table.state(n); v.draft != nil {
		v.draft.awaitRelease()
	}
	v, _ := f.table.state(n)
	return !n.dir && !n.link && v.draft == nil
}

// isKept reports whether an extended attribute is one for the under-store.
func isKept(name string) bool {
	return strings.HasPrefix(name, userXattrs) && !strings.HasPrefix(name, ownXattrs)
}

// keptXattrs returns the extended attributes that the under-store has of a node, or gets
// with the next commit.
func (f *fsys) keptXattrs(ctx context.Context, n *node) (map[string][]byte, error) {
	v, _ := f.table.state(n)
	c, ok := f.client.(Changer)
	if !ok || v.attr == nil || v.attr.Indexed && !v.back || n.link {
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
	maps.DeleteFunc(all, func(name string, _ []byte) bool { return !isKept(name) })
	return all, nil
}

// copyOut follows the protocol of getxattr(2): a buffer that is too small
// learns the size.
func copyOut(dest []byte, value string) (uint32, gofuse.Status) {
	if len(value) > len(dest) {
		return uint32(len(value)), gofuse.ERANGE
	}
	return uint32(copy(dest, value)), gofuse.OK
}
