package transfer

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"path"
	"slices"

	"millrace/client"
)

// The values of Difference.Change.
const (
	Added      = "added"
	Removed    = "removed"
	Modified   = "modified"   // its bytes were written, or it is another link or type
	Attributes = "attributes" // mode, owner, extended attributes or a file's time
)

// Difference is a name that differs between two trees.
type Difference struct {
	Path   string `json:"path"`   // below the trees; "." for themselves
	Change string `json:"change"` // "added", "removed", "modified" or "attributes"
	Dir    bool   `json:"dir"`
}

// Diff tells what has changed from the tree at a to that at b, directories before what is in them.
// It compares versions and reads no bytes, so a file that was written anew counts as modified. It
// leaves out the snapshots within a tree, as a snapshot does.
func Diff(ctx context.Context, c *client.Client, a, b string, tell func(Difference) error) error {
	from, err := statAnew(ctx, c, a)
	if err != nil {
		return err
	}
	to, err := statAnew(ctx, c, b)
	if err != nil {
		return err
	}
	d := differ{c, tell}
	if from.Dir && to.Dir && (from.IsLink() || to.IsLink()) { // such as "latest"
		return d.children(ctx, ".", from, to)
	}
	return d.compare(ctx, ".", from, to)
}

// statAnew also has the listings below a path come from its under-store.
func statAnew(ctx context.Context, c *client.Client, p string) (*client.Entry, error) {
	e, err := c.Stat(ctx, p, client.StatOptions{Fresh: true})
	if err == nil && (e.Inode() == nil || e.WriteBack) {
		err = c.Expire(ctx, p, client.ExpireOptions{Recursive: true})
	}
	return e, err
}

type differ struct {
	c    *client.Client
	tell func(Difference) error
}

func isDir(e *client.Entry) bool { return e != nil && e.Dir && !e.IsLink() }

// compare is for one name. Either entry may be nil.
func (d differ) compare(ctx context.Context, name string, a, b *client.Entry) error {
	if a != nil && b != nil && isDir(a) != isDir(b) {
		if err := d.compare(ctx, name, a, nil); err != nil {
			return err
		}
		a = nil
	}
	change, err := d.change(ctx, a, b)
	dir := isDir(cmp.Or(a, b))
	if err == nil && change != "" {
		err = d.tell(Difference{Path: name, Change: change, Dir: dir})
	}
	if err != nil || !dir {
		return err
	}
	return d.children(ctx, name, a, b)
}

func (d differ) children(ctx context.Context, dir string, a, b *client.Entry) error {
	both := make(map[string][2]*client.Entry)
	for side, parent := range []*client.Entry{a, b} {
		if parent == nil {
			continue
		}
		for e, err := range d.c.List(ctx, parent.Path, client.ListOptions{}) {
			if err != nil {
				return err
			}
			if pair := both[path.Base(e.Path)]; e.IsLink() || !inSnapshot(e) || inSnapshot(parent) {
				pair[side] = e
				both[path.Base(e.Path)] = pair
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(both)) {
		if err := d.compare(ctx, path.Join(dir, name), both[name][0], both[name][1]); err != nil {
			return err
		}
	}
	return nil
}

func inSnapshot(e *client.Entry) bool { return e.Inode() != nil && e.Inode().ReadOnly }

// change returns "" if there is none.
func (d differ) change(ctx context.Context, a, b *client.Entry) (string, error) {
	switch {
	case a == nil:
		return Added, nil
	case b == nil:
		return Removed, nil
	case !sameBytes(a, b):
		return Modified, nil
	case a.Attr == nil || b.Attr == nil:
		return "", nil
	case a.Attr.Permissions() != b.Attr.Permissions(), a.Attr.UID != b.Attr.UID, a.Attr.GID != b.Attr.GID, !a.Dir && !a.IsLink() && !a.MTime.Equal(b.MTime):
		return Attributes, nil
	case a.IsLink(), !mayHaveXattrs(a) && !mayHaveXattrs(b), a.Attr.CTime.Equal(b.Attr.CTime): // which their change sets
		return "", nil
	}
	before, err := d.c.Xattrs(ctx, a.Path)
	if err != nil {
		return "", err
	}
	after, err := d.c.Xattrs(ctx, b.Path)
	if err != nil || maps.EqualFunc(before, after, bytes.Equal) {
		return "", err
	}
	return Attributes, nil
}

func mayHaveXattrs(e *client.Entry) bool { return e.Inode() == nil || e.Inode().HasXattrs }

func sameBytes(a, b *client.Entry) bool {
	if a.IsLink() || b.IsLink() {
		return a.IsLink() && b.IsLink() && a.Attr.Link == b.Attr.Link
	}
	if i, j := a.Inode(), b.Inode(); i != nil && j != nil && (i.Type != j.Type || i.Device != j.Device) {
		return false
	}
	return a.Size == b.Size && (a.Size == 0 || a.Tag == b.Tag || objectTag(a) == objectTag(b))
}

// objectTag returns the tag of the object that a file was made of; else its own.
func objectTag(e *client.Entry) string {
	if e.Inode() == nil {
		return e.Tag
	}
	return cmp.Or(e.Inode().ObjectTag, e.Tag)
}
