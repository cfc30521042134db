package treefs

import (
	"context"
	"path"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
)

// OpenDir implements dispatch.Nodes.
func (t *FS) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n.id != kernel.RootID && !t.Retries.Arrived(in.Pid, n.path(), n.id) { // as in open: another host may have given its name away
		ctx, came := t.Req.Context(cancel, in.Pid), time.Now()
		defer ctx.End()
		e, err := t.Leader.Stat(ctx, n.inode)
		if err != nil {
			return t.status("opendir", n, err)
		} else if t.wasMovedOrRemoved(n, e, came) {
			t.Retries.Expect(in.Pid, n.path(), false)
			return kernel.Retry
		}
	}
	out.Fh = t.Dirs.Open(openDir{t, n}, 1)
	return gofuse.OK
}

// ReadDir implements dispatch.Nodes.
func (t *FS) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList, plus bool) gofuse.Status {
	return t.Dirs.Read(cancel, in, out, plus)
}

// openDir implements opendir.Dir.
type openDir struct {
	fs   *FS
	node *node
}

func (d openDir) Path() string { return d.node.path() }

func (d openDir) Node() uint64 { return d.node.id }

func (d openDir) Ino() uint64 { return d.node.inode }

func (d openDir) List(ctx context.Context, _ bool, to *opendir.Feeder) (end bool, _ error) {
	for cursor := ""; ; {
		page, err := d.fs.Leader.ReadDir(ctx, d.node.inode, cursor)
		if err != nil {
			return false, err
		}
		all := make([]opendir.Listed, len(page.Entries))
		for i, e := range page.Entries {
			all[i] = opendir.Listed{Entry: e, Name: page.Names[i]}
		}
		if !to.AddPage(all) {
			return false, nil
		}
		if cursor = page.Cursor; cursor == "" {
			return true, nil
		}
	}
}

func (d openDir) Describe(l opendir.Listed) gofuse.DirEntry { return d.fs.Describe(l.Name, l.Entry) }

// Refer gives no node in a misnamed directory, where the kernel would have it at the old path.
func (d openDir) Refer(l opendir.Listed, out *gofuse.EntryOut) {
	if d.fs.mayList(l.Entry) && !d.fs.mayBeMisnamed(d.node, path.Dir(l.Entry.Path), time.Now()) {
		d.fs.reply(out, l.Entry)
	}
}

// Describe returns how an entry of a tree is listed.
func (t *FS) Describe(name string, e *client.Entry) gofuse.DirEntry {
	de := gofuse.DirEntry{Name: name, Ino: e.Inode().Number, Mode: e.Inode().Type}
	if e.WriteBack {
		de.Ino = t.Numbers.Of(de.Ino)
	}
	return de
}

// mayList reports whether a listed entry gets a node: not if a change by this mount has overtaken it.
func (t *FS) mayList(e *client.Entry) bool {
	return t.answers.validity(e) > 0 && e.Asked.After(*t.changed.Load()) && t.nodes.len() < t.ListedNodes
}
