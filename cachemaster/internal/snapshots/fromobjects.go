package snapshots

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// listObjects spools what an under-store has at and below the source. It asks the under-store
// itself: the namespace may answer from its cache.
func (a *attempt) listObjects(ctx context.Context) error {
	if a.source.Mount.Back != nil {
		if err := a.s.Volumes.Flush(ctx, a.source); err != nil {
			return err
		}
	}
	store, release, err := a.s.Stores.Use(ctx, a.source.Mount)
	if err != nil {
		return err
	}
	defer release()
	w := &objectWalk{attempt: a, object: a.byKey}
	w.line = func(info ufs.Info) (*manifest.Line, error) {
		return a.s.Namespace.IndexLine(ctx, a.source.Mount, &info)
	}
	w.mark = func(p string, link *api.TreeInode, trust attr.Trust) error { return a.markLink(ctx, p, link, trust) }
	w.modes, w.xattrs = newSourceModes(ctx, a, store), xattrsIn(ctx, store)
	if v, ok := ufs.As[ufs.Versioner](store); ok && a.job.GetMethod() == versions {
		w.object = probed(ctx, store, v.VersionIDs(ctx, a.source.Path))
	}
	err = a.s.Store.Trees(func(t *tree.Tx) (err error) {
		w.parent, err = t.Inode(a.job.GetAt().GetDir())
		return err
	})
	if err != nil {
		return errs.Errorf(errs.NotFound, "the directory for the snapshot was removed")
	}
	top, err := store.Stat(ctx, a.source.Path)
	switch {
	case err != nil:
		return err
	case top.Type == ufs.File:
		return w.addFile(0, "", top)
	case namespace.IsFileSystem(a.source.Mount):
		return w.walkDir(ctx, store, "", top)
	}
	return w.walk(ctx, store, "", top)
}

// xattrsIn returns a function that reads the extended attributes of a name, if the under-store shows them.
func xattrsIn(ctx context.Context, store ufs.Store) func(ufs.Info) ([]*api.Xattr, error) {
	attributes, has := ufs.As[ufs.Attributes](store)
	return func(info ufs.Info) (_ []*api.Xattr, err error) {
		var c attr.Change
		if has && info.Attr != nil && !isLink(info) {
			if c.Xattrs, err = attributes.Xattrs(ctx, info.Path); errors.Is(err, errs.Unsupported) {
				err = nil
			}
		}
		return wire.FromChange(c).GetXattrs(), err
	}
}

func (a *attempt) byKey(file ufs.Info) (ufs.Object, error) {
	if file.Unsettled && a.job.GetMethod() == reference {
		return ufs.Object{}, errs.Errorf(errs.Busy, "it was changed a moment ago, and may change again unseen").WithHint("try again, or copy it")
	}
	return ufs.Object{Path: file.Path, Tag: file.Tag, Length: file.Size}, nil
}

// probed has the first version read, for which S3 wants a permission of its own.
func probed(ctx context.Context, store ufs.Store, object func(ufs.Info) (ufs.Object, error)) func(ufs.Info) (ufs.Object, error) {
	describer, unproven := ufs.As[ufs.Describer](store)
	return func(file ufs.Info) (ufs.Object, error) {
		obj, err := object(file)
		if err == nil && unproven {
			if _, err = describer.Describe(ctx, obj); errors.Is(err, errs.Permission) {
				return obj, errs.Errorf(errs.Permission, "the credentials may not read versions").WithHint("allow s3:GetObjectVersion, or use --copy")
			}
			unproven = false
		}
		return obj, err
	}
}

// objectWalk makes a tree of the listings of an under-store.
type objectWalk struct {
	*attempt

	object func(ufs.Info) (ufs.Object, error)
	line   func(ufs.Info) (*manifest.Line, error)
	modes  func(ufs.Info) (*attr.Attr, error)
	xattrs func(ufs.Info) ([]*api.Xattr, error)
	mark   func(string, *api.TreeInode, attr.Trust) error
	parent tree.Inode // of the snapshot, whose owner its files get
	open   []openDir  // from the top down to the last name
}

type openDir struct {
	name  string
	index uint64
	// files are those of its files with whose names its last one begins. In byte order, only they
	// can have the name of a directory that comes next.
	files []string
}

// walk spools a directory by one recursive listing, which follows the links of a file system.
func (w *objectWalk) walk(ctx context.Context, store ufs.Store, name string, top ufs.Info) error {
	if err := w.openDir(name, top); err != nil {
		return err
	}
	return w.list(ctx, store, top.Path, ufs.ListOptions{Recursive: true, Markers: true}, func(info ufs.Info) error {
		w.s.Namespace.Passed(w.source.Mount, top.Path, "", info.Key())
		if rest, below := strings.CutPrefix(info.Path, ufs.Join(w.source.Path, "")); below && rest != "" && !w.isIndex(info.Path) {
			return w.add(strings.Split(rest, "/"), info)
		}
		return nil
	})
}

// walkDir spools a directory of a file system, whose recursive listing has neither directories nor all links.
func (w *objectWalk) walkDir(ctx context.Context, store ufs.Store, name string, dir ufs.Info) error {
	if err := w.openDir(name, dir); err != nil {
		return errs.WrapOnce(err, "add", w.pathOf(dir.Path))
	}
	depth := len(w.open)
	var below []ufs.Info // one listing is open at a time
	err := w.list(ctx, store, dir.Path, ufs.ListOptions{}, func(info ufs.Info) (err error) {
		switch _, name := ufs.Split(info.Path); {
		case w.staysLink(info):
			err = w.addLink(w.open[depth-1].index, name, info)
		case info.Type == ufs.Dir:
			below = append(below, info)
		default:
			err = w.addFile(w.open[depth-1].index, name, info)
		}
		return unlessRemoved(err)
	})
	for i := 0; i < len(below) && err == nil; i++ {
		_, name := ufs.Split(below[i].Path)
		w.open = w.open[:depth]
		walk := w.walkDir
		if isLink(below[i]) {
			walk = w.walk
		}
		err = unlessRemoved(walk(ctx, store, name, below[i]))
	}
	return err
}

func isLink(info ufs.Info) bool { return info.Attr != nil && info.Attr.Link != "" }

// staysLink is false for a link to data beside the source. The snapshot gets that data, which would be missing or change otherwise.
func (w *objectWalk) staysLink(info ufs.Info) bool {
	if !isLink(info) {
		return false
	}
	_, inside := namespace.LinkTarget(strings.TrimPrefix(info.Path, ufs.Join(w.source.Path, "")), info.Attr.Link)
	return inside || !info.Attr.Followed
}

// list fails for a name that the listing leaves out.
func (w *objectWalk) list(ctx context.Context, store ufs.Store, dir string, o ufs.ListOptions, add func(ufs.Info) error) (failed error) {
	o.LeftOut = func(left ufs.LeftOut) {
		if errors.Is(left.Err, errs.Unsupported) {
			left.Err = cannotHold(left.Err.Error())
		}
		failed = cmp.Or(failed, errs.WrapOnce(left.Err, "list", w.pathOf(left.Path)))
	}
	for info, err := range store.List(ctx, dir, o) {
		if err = cmp.Or(failed, err); err != nil {
			return err
		}
		failed = errs.WrapOnce(add(info), "add", w.pathOf(info.Path))
	}
	return failed
}

func cannotHold(why string) error {
	return errs.Errorf(errs.Unsupported, "%s", why).WithHint("remove or rename it, or leave it out with `millrace copy --exclude`")
}

// unlessRemoved returns nil for the error of a name that is gone since it was listed.
func unlessRemoved(err error) error {
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}

func (w *objectWalk) isIndex(p string) bool { return ufs.CheckNotIndex(w.source.Mount.URI, p) != nil }

func (a *attempt) pathOf(p string) string { return namespace.Absolute(string(a.source.Mount.Path), p) }

// add spools a file or a directory's marker, and the directories above it that are new.
func (w *objectWalk) add(names []string, info ufs.Info) error {
	dirs := names
	if info.Type == ufs.File {
		dirs = names[:len(names)-1]
	}
	for i, name := range dirs {
		if i+1 < len(w.open) && w.open[i+1].name == name {
			continue
		}
		if w.open = w.open[:i+1]; slices.Contains(w.open[i].files, name) {
			return cannotHold("a file has the name of a directory above it")
		}
		if err := w.openDir(name, ufs.Info{Path: ufs.Join(w.source.Path, strings.Join(dirs[:i+1], "/"))}); err != nil {
			return err
		}
	}
	if info.Type != ufs.File {
		return nil
	}
	w.open = w.open[:len(dirs)+1]
	dir, name := &w.open[len(dirs)], names[len(dirs)]
	dir.files = append(slices.DeleteFunc(dir.files, func(f string) bool { return !strings.HasPrefix(name, f) }), name)
	return unlessRemoved(w.addFile(dir.index, name, info))
}

// addLink spools a symbolic link of a file system.
func (w *objectWalk) addLink(dir uint64, name string, info ufs.Info) error {
	a, n := info.Attr, w.inodeOf(syscall.S_IFLNK|0o777, ufs.Info{})
	n.Uid, n.Gid, n.Target, n.Size = a.UID, a.GID, []byte(a.Link), int64(len(a.Link))
	if err := w.mark(info.Path, n, a.Trust); err != nil {
		return err
	}
	return w.noteAt(info, &api.TreeNode{Index: w.spool.inodes, Dir: dir, Name: []byte(name), Inode: n})
}

func (w *objectWalk) openDir(name string, info ufs.Info) (err error) {
	info.Type = ufs.Dir
	if info.Attr, err = w.modes(info); err != nil {
		return err
	}
	node := &api.TreeNode{Index: w.spool.inodes, Name: []byte(name), Inode: w.inodeOf(syscall.S_IFDIR|0o755, info)}
	if len(w.open) > 0 {
		node.Dir = w.open[len(w.open)-1].index
	}
	err = w.noteAt(ufs.Info{Path: info.Path, Type: ufs.Dir, Attr: info.Attr}, node)
	w.open = append(w.open, openDir{name: name, index: node.GetIndex()})
	return err
}

func (w *objectWalk) addFile(dir uint64, name string, info ufs.Info) error {
	obj, err := w.object(info)
	if err == nil {
		info.Attr, err = w.modes(info)
	}
	if err != nil {
		return err
	}
	n := w.inodeOf(syscall.S_IFREG|0o644, info)
	n.Size = obj.Length
	return w.noteAt(info, &api.TreeNode{Index: w.spool.inodes, Dir: dir, Name: []byte(name), Inode: n, Origin: w.originOf(obj)})
}

// noteAt spools the node of an object. The tree of write-back, or else the attribute index, knows what
// a listing does not tell: that it stands for a link, and its attributes.
func (w *objectWalk) noteAt(info ufs.Info, node *api.TreeNode) error {
	var held *api.TreeNode
	line, err := w.line(info)
	if err == nil {
		node.Xattrs, err = w.xattrs(info)
	}
	if err == nil && w.source.Mount.Back != nil {
		err = w.s.Store.Trees(func(t *tree.Tx) error {
			if n := t.At(w.source.Mount.ID, info.Path); n.Exists() && n.IsDir() == (tree.Inode{TreeInode: node.GetInode()}).IsDir() {
				held = t.Node(n)
			}
			return nil
		})
	}
	if held != nil {
		w.takeAttributes(node, held)
		err = cmp.Or(err, w.mark(info.Path, node.GetInode(), tree.Inode{TreeInode: held.GetInode()}.Trust()))
	} else if line != nil {
		w.takeLine(node, line)
		err = cmp.Or(err, w.mark(info.Path, node.GetInode(), line.IndexTrust()))
	}
	if err != nil {
		return err
	}
	return w.note(node, node.GetOrigin().GetSize())
}

func (w *objectWalk) takeLine(node *api.TreeNode, l *manifest.Line) {
	n, a := node.GetInode(), l.Attr()
	n.Mode, n.MtimeNs = l.Kind()|n.GetMode()&^syscall.S_IFMT, *cmp.Or(l.MTime, &n.MtimeNs)
	tree.Inode{TreeInode: n}.Apply(a)
	if node.Xattrs = wire.FromChange(a).GetXattrs(); l.Link != "" {
		n.Target, n.Size, node.Origin = []byte(l.Link), int64(len(l.Link)), nil
	}
}

func (w *objectWalk) takeAttributes(node, held *api.TreeNode) {
	n, from := node.GetInode(), held.GetInode()
	n.Mode = from.GetMode()&syscall.S_IFMT | n.GetMode()&^syscall.S_IFMT
	tree.Inode{TreeInode: n}.Apply(tree.Inode{TreeInode: from}.Attr().Known())
	n.MtimeNs, n.Device, n.Target, node.Xattrs = from.GetMtimeNs(), from.GetDevice(), from.GetTarget(), held.GetXattrs()
	if n.GetMode()&syscall.S_IFMT != syscall.S_IFREG {
		n.Size, node.Origin = from.GetSize(), nil
	}
}

// markLink passes the trust at a path of the source on to its copy n, if that is a link.
func (a *attempt) markLink(ctx context.Context, p string, n *api.TreeInode, trust attr.Trust) (err error) {
	if len(n.GetTarget()) > 0 {
		link := namespace.Place{Path: path.Join(string(a.job.GetTarget()), strings.TrimPrefix(p, a.source.Path))}
		link.Mount, _ = a.s.Raft.State().MountByID(a.job.GetVolume()) // without it the next step fails
		n.Opaque, n.ByTarget, err = a.s.Volumes.LinkMarks(ctx, link, string(n.GetTarget()), trust.Origin(string(a.source.Mount.Path)))
	}
	return err
}

func (a *attempt) originOf(obj ufs.Object) *api.StoredObject {
	return &api.StoredObject{
		Mount: a.source.Mount.ID, Path: []byte(obj.Path), Tag: []byte(obj.Tag), Size: obj.Length, VersionId: obj.VersionID, AsFile: true,
	}
}

// inodeOf returns an inode with a mode and the parent's owner, unless the under-store keeps its own.
func (w *objectWalk) inodeOf(mode uint32, info ufs.Info) *api.TreeInode {
	n := &api.TreeInode{Mode: mode, Uid: w.parent.GetUid(), Gid: w.parent.GetGid(), CtimeNs: w.job.GetTimeNs(), MtimeNs: w.job.GetTimeNs()}
	if !info.MTime.IsZero() {
		n.MtimeNs = info.MTime.UnixNano()
	}
	if a := info.Attr; a != nil && a.Link == "" {
		n.Mode, n.Uid, n.Gid = mode&syscall.S_IFMT|a.Mode, a.UID, a.GID
		n.Acl, n.DefaultAcl = []byte(a.ACL), []byte(a.DefaultACL)
	}
	n.AtimeNs = n.GetMtimeNs()
	return n
}
