package pathfs

import (
	"context"
	"path"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
)

// dirAhead is how many chunks a listing may be ahead of its reader.
const dirAhead = 4

// OpenDir implements dispatch.Nodes.
func (f *FS) OpenDir(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil || n.superseded.Load():
		return kernel.Retry
	case !n.dir:
		return gofuse.ENOTDIR
	}
	out.Fh = f.Dirs.Open(openDir{f, n}, dirAhead)
	return gofuse.OK
}

// ReadDir implements dispatch.Nodes.
func (f *FS) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList, plus bool) gofuse.Status {
	defer f.steady(in.NodeId).Unlock()
	return f.Dirs.Read(cancel, in, out, plus)
}

// openDir implements opendir.Dir.
type openDir struct {
	fs   *FS
	node *node
}

func (d openDir) Path() string { return d.node.path() }

func (d openDir) Node() uint64 { return d.node.id }

func (d openDir) Ino() uint64 {
	v, _ := d.fs.table.state(d.node)
	return d.fs.Numbers.Of(v.ino)
}

// List begins with the files that are being written, which the under-store may not have yet.
func (d openDir) List(ctx context.Context, anew bool, to *opendir.Feeder) (end bool, _ error) {
	var drafts []opendir.Listed
	written := make(map[string]bool)
	for _, file := range d.fs.drafts.below(d.Path()) {
		if p := file.node.path(); path.Dir(p) == d.Path() {
			written[p] = true
			drafts = append(drafts, opendir.Listed{Entry: &client.Entry{Path: p}, DraftIno: file.ino})
		}
	}
	if len(drafts) > 0 && !to.AddPage(drafts) {
		return false, nil
	}
	return d.fs.Entries.List(ctx, d.Path(), anew, func(e *client.Entry, asked time.Time) bool {
		return written[e.Path] || to.Add(opendir.Listed{Entry: e, Asked: asked})
	})
}

func (d openDir) Describe(l opendir.Listed) gofuse.DirEntry {
	switch name := path.Base(l.Entry.Path); {
	case l.DraftIno != 0:
		return gofuse.DirEntry{Name: name, Ino: l.DraftIno, Mode: fileattr.TypeFile}
	case d.fs.trees.Serves(l.Entry):
		return d.fs.trees.Describe(name, l.Entry)
	default:
		return gofuse.DirEntry{Name: name, Ino: d.fs.Numbers.Of(fileattr.DerivedNumber(l.Entry)), Mode: fileattr.TypeOf(l.Entry)}
	}
}

func (d openDir) Refer(l opendir.Listed, out *gofuse.EntryOut) {
	switch f, e := d.fs, l.Entry; {
	case f.trees.Serves(e):
		f.trees.ReplyListed(out, l)
	case f.table.len() >= f.ListedNodes, l.DraftIno != 0, f.Look.Writes && f.Entries.Outdated(e.Path, e.Dir, l.Asked):
	default:
		n, v, _ := f.table.refer(e, l.Asked)
		f.fillEntry(out, n, v, f.dentries.validFor(n, l.Asked, time.Until(e.ValidUntil)))
	}
}
