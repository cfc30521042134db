package copyjob

import (
	"cmp"
	"context"
	"syscall"

	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/internal/modes"
	"millrace/internal/attr"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// The manifest of a copy in a bucket is read only by copy jobs. So the permissions that objects are not shown with
// anyway go into the bucket's attribute index too, where they count for every reader. A name gets its line before it
// gets its bytes, and only the last pass gives it more permissions than it had.

// linesAtOnce bounds the lines of one Raft command, and the files that wait for it.
const linesAtOnce = 512

// lines are those that are not entered yet.
type lines []*manifest.Line

// indexChange is the permissions that a name in the target's under-store is to have.
type indexChange struct {
	path string // in the namespace
	kind uint32
	attr attr.Change
	made bool // by this copy
	last bool // the name has the bytes that the permissions are for
}

func (c *Copy) indexes() bool { return !keepsAttr(c.to) && ufs.IndexesAttr(c.to.URI, c.to.Options) }

func (c *Copy) changeFor(r *record) indexChange {
	return indexChange{path: c.target.path(r.key), kind: r.kind, attr: c.attrFor(r), made: !r.isDir() || c.continued}
}

// note adds the line for a change, unless the index says the same already.
func (c *Copy) note(ctx context.Context, to *lines, change indexChange) error {
	a, isDir := change.attr, change.kind == syscall.S_IFDIR
	if !c.indexes() || a.Mode == nil {
		return nil
	}
	key, _ := nspath.Rel(change.path, string(c.to.Path))
	if isDir {
		key = ufs.Join(key, "")
	}
	var old *manifest.Line
	if x := c.Namespace.Index(c.to); x != nil {
		old = x.Get(key)
	}
	a.Mode, a.MTime = masked(a.Mode, 0o1777), nil
	line := manifest.NewLine(key, change.kind, "", a)
	line.Copied = true
	switch usual := attr.IsUsual(*a.Mode, isDir) && !a.HasACL(); {
	case usual && (old == nil || !old.Copied || !change.last):
		return nil
	case usual:
		line = &manifest.Line{Path: line.Path}
	case old == nil || old.Mode == nil:
	case !change.last && old.Restricts():
		narrowLine(line, old)
		fallthrough
	default:
		if samePermissions(line, old) {
			return nil
		}
	}
	err := c.modes(ctx).SetAttr(c.asUser(ctx), change.path, a, change.made)
	if err == nil {
		*to = append(*to, line)
	}
	return err
}

// narrowLine leaves in l what old grants too. A file that changes its owner is root's meanwhile.
func narrowLine(l, old *manifest.Line) {
	mask := *old.Mode | 0o1700
	if ifOther(l.UID, old.UID) != nil {
		l.UID = new(uint32(0))
	}
	if ifOther(l.GID, old.GID) != nil {
		l.ACL, mask = "", mask&^0o070
	}
	if l.Mode = masked(l.Mode, mask); l.ACL != old.ACL {
		l.ACL = ""
	}
}

func samePermissions(a, b *manifest.Line) bool {
	return cmp.Or(ifOther(a.Mode, b.Mode), ifOther(a.UID, b.UID), ifOther(a.GID, b.GID)) == nil && sameACLs(a.Attr(), b.Attr())
}

// enterLines returns when the lines survive the leader, and empties them.
func (c *Copy) enterLines(ctx context.Context, ls *lines) error {
	all := *ls
	if *ls = nil; len(all) == 0 {
		return nil
	}
	return c.retry(ctx, func() error { return c.Namespace.KeepLines(ctx, c.to, all) })
}

// index is note and enterLines for one change.
func (c *Copy) index(ctx context.Context, change indexChange) error {
	var one lines
	return cmp.Or(c.note(ctx, &one, change), c.enterLines(ctx, &one))
}

// indexFile is index for a file that is about to be written.
func (c *Copy) indexFile(ctx context.Context, f *File) error {
	var one lines
	return cmp.Or(c.noteFile(ctx, &one, f), c.enterLines(ctx, &one))
}

// noteFile leaves the line to a version that may go to the backup directory, and takes it along.
func (c *Copy) noteFile(ctx context.Context, to *lines, f *File) error {
	if c.KeepsOld(f) {
		return nil
	}
	return c.note(ctx, to, c.changeFor(&f.source.record))
}

// indexManifest hides a manifest that names what is private.
func (c *Copy) indexManifest(ctx context.Context, private bool) error {
	a := attr.Change{Mode: new(uint32(0o644)), UID: new(uint32(0))}
	if private {
		a.Mode = new(uint32(manifestMode))
	}
	return c.index(ctx, indexChange{path: c.target.path(ManifestName), kind: syscall.S_IFREG, attr: modes.Copied(c.account, a, false), made: true, last: true})
}

// saveIndex is for a cluster that binds the copy after the loss of this one. The log warns of a bucket that refuses it.
func (c *Copy) saveIndex(ctx context.Context) error {
	x := c.Namespace.Index(c.to)
	if x == nil || !c.indexes() {
		return nil
	}
	return c.retry(ctx, func() error { return ifTransient(x.Save(ctx)) })
}

// guardOf returns the permissions that a line, which may be nil, has.
func guardOf(l *manifest.Line) attr.Change {
	a := cmp.Or(l, &manifest.Line{}).Attr()
	a.MTime, a.Xattrs = nil, nil
	return a
}
