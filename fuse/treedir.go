package fuse

import (
	"context"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
)

func (t *treeFS) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.OpenDir(cancel, in, out)
	}
	if n.id != rootID && !t.sent.arrived(in.Pid, n.path(), n.id) { // as in open: another host may have given its name away
		ctx := t.fs.req.context(cancel, in.Pid)
		defer ctx.end()
		e, err := t.trees.Stat(ctx, n.inode)
		if err != nil {
			return t.status("opendir", n, err)
		} else if t.wasMovedOrRemoved(n, e) {
			t.sent.add(in.Pid, n.path(), false)
			return again
		}
	}
	out.Fh = t.fs.dirs.add(&dirStream{node: n.label(), inode: n.inode, base: firstListed, start: func(bool) (<-chan chunk, context.CancelFunc) {
		ctx, stop := t.fs.req.begin()
		ch := make(chan chunk, 1)
		t.fs.req.workers.Go(func() { t.list(&feeder{ctx: ctx, ch: ch}, n) })
		return ch, stop
	}})
	return gofuse.OK
}

func (t *treeFS) list(to *feeder, dir *treeNode) {
	for cursor := ""; ; {
		page, err := t.trees.ReadDir(to.ctx, dir.inode, cursor)
		for i := 0; i < len(page.Entries) && err == nil; i++ {
			to.part = append(to.part, listed{entry: page.Entries[i], name: page.Names[i]})
		}
		if cursor = page.Cursor; !to.send(chunk{err: err, end: err == nil && cursor == ""}) || err != nil || cursor == "" {
			return
		}
	}
}

func (t *treeFS) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	if t.nodes.get(in.NodeId) == nil {
		return t.fileSystem.ReadDir(cancel, in, out)
	}
	return t.fs.ReadDir(cancel, in, out)
}

func (t *treeFS) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	if t.nodes.get(in.NodeId) == nil {
		return t.fileSystem.ReadDirPlus(cancel, in, out)
	}
	return t.fs.readDir(cancel, in, func(de gofuse.DirEntry, l listed) bool {
		entry := out.AddDirLookupEntry(de)
		if entry != nil && l.entry != nil && t.mayList(l.entry) {
			t.stand(entry, l.entry, false)
		}
		return entry != nil
	})
}

// mayList reports whether a listed entry gets a node: not if a change by this mount has overtaken it.
func (t *treeFS) mayList(e *client.Entry) bool {
	return t.answers.validity(e) > 0 && e.Asked.After(*t.changed.Load()) && t.nodes.len() < t.fs.listedNodes
}
