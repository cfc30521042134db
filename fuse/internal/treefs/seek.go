package treefs

import (
	"context"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/openfile"
)

// seekTimeout bounds the wait for the leader, without whom a file shows no holes.
const seekTimeout = 5 * time.Second

// newest returns the version that a read would get, and how the file looks with what is not committed, if anything.
func (o *openFile) newest() (*client.Entry, *unsaved) {
	t, n := o.fs, o.node
	t.revalidate(n)
	n.io.Lock()
	defer n.io.Unlock()
	t.follow(n)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unsaved == nil {
		return n.version, nil
	}
	return n.version, new(*n.unsaved)
}

// FindNext answers an LSEEK. In doubt it takes a hole for data, which is always right.
func (o *openFile) FindNext(cancel <-chan struct{}, in *gofuse.LseekIn) (next, size int64) {
	e, u := o.newest()
	size, bytes := e.Size, e.Inode().Bytes
	if u != nil {
		size, bytes = u.size, bytes+u.written
	}
	if in.Offset < uint64(size) && (bytes < size || o.Writes && u != nil) {
		if e = o.commitToSeek(); e != nil {
			req := o.fs.Req.Context(cancel, in.Pid)
			defer req.End()
			ctx, end := context.WithTimeout(req, seekTimeout)
			defer end()
			if next, err := o.fs.Leader.FindNext(ctx, e, int64(in.Offset), in.Whence == unix.SEEK_HOLE); err == nil {
				return next, e.Size
			}
		}
	}
	return openfile.NextWithoutHoles(in, size), size
}

// commitToSeek returns a version with all that was written; nil if there is none. It ends no rewrite.
func (o *openFile) commitToSeek() *client.Entry {
	t, n := o.fs, o.node
	n.io.RLock()
	written := n.open.draft != nil
	if n.io.RUnlock(); written { // the kernel first writes the dirty pages of mappings
		t.dropPages(n)
		t.awaitDropped(n)
	}
	n.io.Lock()
	defer n.io.Unlock()
	if d := n.open.draft; n.unsaved != nil && !d.rewrites() && !d.Outgrown() && !d.wasJustRefused() {
		t.commit(n, byMount)
	}
	if n.unsaved != nil {
		return nil
	}
	return n.version
}
