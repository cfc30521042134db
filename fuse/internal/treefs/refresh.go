package treefs

import (
	"context"
	"time"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/wait"
)

// Before a read(2) the kernel asks for expired attributes, and so learns of other hosts' commits. For sendfile(2),
// splice(2), copy_file_range(2) and page faults it uses the pages and the size that it has. So the mount tells it.

// refreshPause lies between two files, so that a mount's idle descriptors cost the leader at most 200 calls a second.
const refreshPause = 5 * time.Millisecond

// keepFresh refreshes the files that are open for reading, until ctx ends.
func (t *FS) keepFresh(ctx context.Context) {
	for wait.For(ctx, cacheTimeout/2) == nil {
		for n := range t.beingRead() {
			t.Req.Gate.Do(func() { t.refresh(n) }) //nolint:contextcheck // ctx is Req.Life, which it uses
			if wait.For(ctx, refreshPause) != nil {
				return
			}
		}
	}
}

func (t *FS) beingRead() map[*node]bool {
	nodes := make(map[*node]bool)
	t.Files.Some(func(h *openfile.Handle) bool {
		if o, ok := h.Ops.(*openFile); ok && !o.Writes && !o.backing.IsSet() {
			nodes[o.node] = true
		}
		return false
	})
	return nodes
}

// Refresh comes before the kernel copies from the descriptor's pages.
func (o *openFile) Refresh() { o.fs.refresh(o.node) }

// refresh has the kernel show the newest version of a node, unless that is closed or has changes of its own.
func (t *FS) refresh(n *node) {
	if !n.mayRefresh() {
		return
	}
	t.revalidate(n)
	if n.next() == nil && !n.hasGrown() {
		return
	}
	n.io.Lock()
	if n.mayRefresh() {
		t.follow(n)
	}
	version, _ := n.state()
	var last [1]byte
	grown := n.hasGrown() && n.open.file != nil
	if grown {
		got, _ := n.open.file.ReadAtContext(t.Req.Life, last[:], version.Size-1) // else it is tried again
		grown = got == 1
		t.dropPages(n) // the last one ends in zeros
	}
	n.io.Unlock()
	if t.awaitDropped(n); grown {
		t.extend(n, version, last[0])
	}
}

// extend gives the kernel the size of a version, by storing its last byte: no other notification carries a size.
// That waits for reads, so io is not held.
func (t *FS) extend(n *node, version *client.Entry, last byte) {
	for _, id := range append([]uint64{n.id}, n.mirrorIDs()...) {
		_ = t.Kernel.InodeNotifyStoreCache(id, version.Size-1, []byte{last}) // fails if the kernel has forgotten the node
	}
	n.mu.Lock()
	changed := n.version != version || n.unsaved != nil
	if !changed {
		n.size.tell(version.Size, version.Inode().Version)
	}
	n.mu.Unlock()
	if changed {
		t.dropPages(n)
	}
}

func (n *node) mayRefresh() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.version != nil && !n.passed && n.unsaved == nil && !n.version.Inode().ReadOnly
}

// hasGrown reports whether an open node without changes of its own is longer than the kernel was told.
func (n *node) hasGrown() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.version != nil && n.unsaved == nil && n.version.Size > n.size.bytes
}
