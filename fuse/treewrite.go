package fuse

import (
	"context"
	"log/slog"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// saveAfter is how long appends to a file of a tree stay uncommitted while it is open.
	saveAfter = 10 * time.Second
	// saveAtEnd bounds their commits when the mount ends.
	saveAtEnd = 5 * time.Second
	maxSaving = 64 // at a time
	// maxAuthors bounds the lock owners that a draft tells apart.
	maxAuthors = 1024
)

// treeDraft is the one writer for all descriptors of a node. The node's io guards it.
type treeDraft struct {
	*client.Writer

	holders int
	wrote   bool // ever
	// unfinished says that write-back waits for a close: the file was made, or last committed, without one.
	unfinished bool
	// Since the last commit that has left it finished:
	authors  map[uint64]struct{} // the lock owners that have written
	rewrites bool                // committed bytes were changed, so that only a close or an fsync commits
}

// enterLive opens a live node. io is held.
func (t *treeFS) enterLive(o *openFile, by *gofuse.Caller, flags uint32, fence uint64) error {
	n := o.tree
	if n.open.file == nil {
		if err := t.advance(n, n.version); err != nil {
			return err
		}
	}
	if !o.writes {
		return nil
	}
	if n.open.draft == nil {
		w, err := t.trees.OpenWriter(forUser(t.writing, by.Uid), n.version)
		if err != nil {
			return err
		}
		n.open.draft = &treeDraft{Writer: w, authors: make(map[uint64]struct{})}
		t.nodes.setWriting(n, true)
	}
	if n.open.draft.holders++; flags&syscall.O_TRUNC == 0 {
		return nil
	}
	if n.open.draft.Fence(fence); n.open.draft.Size() > 0 {
		o.emptiedBy = processOf(by.Pid)
	}
	if by.Uid != 0 {
		t.dropPrivileges(n)
	}
	return t.truncate(n, 0, nobody)
}

// leaveDraft takes a writer's hold back. io is held.
func (t *treeFS) leaveDraft(n *treeNode) {
	d := n.open.draft
	if d.holders--; d.holders > 0 {
		return
	}
	if n.open.count > 0 || !n.isRemoved() {
		t.commit(n) // no program waits for the answer: a failure is logged
	}
	d.Abort()
	n.open.draft = nil
	t.nodes.setWriting(n, false)
	n.mu.Lock()
	lost := n.unsaved != nil
	n.unsaved = nil
	if n.mu.Unlock(); lost {
		t.dropAttr(n)
	}
}

// isRemoved reports whether what is written to an open node needs no commit.
func (n *treeNode) isRemoved() bool {
	inode := n.known().Inode()
	return inode.Links == 0 && !inode.Dropped
}

// edited enters a change of a node's bytes from an offset on, which has written so many. io is held.
func (n *treeNode) edited(from, written int64, author uint64) {
	d, now := n.open.draft, time.Now()
	if d.wrote, d.rewrites = true, d.rewrites || from < n.version.Size; len(d.authors) >= maxAuthors {
		author = anybody
	}
	if author != nobody {
		d.authors[author] = struct{}{}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paged = 0; n.unsaved == nil {
		n.unsaved = &unsaved{since: now}
	}
	n.unsaved.written += written
	n.unsaved.size, n.unsaved.mtime, n.unsaved.ctime = d.Size(), now, now
}

// truncate sets the size of a node that has a draft. io is held.
func (t *treeFS) truncate(n *treeNode, size int64, author uint64) (err error) {
	if d := n.open.draft; size != d.Size() { // else it would make the draft replace what others write
		err = d.Truncate(size)
	}
	if err == nil {
		n.edited(size, 0, author)
	}
	return err
}

// dropPrivileges clears the bits that a write by an unprivileged user clears.
func (t *treeFS) dropPrivileges(n *treeNode) {
	mode := n.known().Attr.Permissions().StatMode()
	plain := mode &^ syscall.S_ISUID
	if mode&syscall.S_IXGRP != 0 {
		plain &^= syscall.S_ISGID
	}
	if plain != mode {
		e, _ := t.trees.SetAttr(t.writing, n.mount, n.inode, client.AttrChange{Mode: &plain}, client.XattrsAny) // without a leader, the commit fails too
		t.did(e)
		t.showPermissions(n, n.known())
		t.dropAttr(n)
	}
}

func (t *treeFS) Write(cancel <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	o := t.fileOf(&in.InHeader, in.Fh)
	switch {
	case o == nil:
		return t.fileSystem.Write(cancel, in, data)
	case !o.writes:
		return 0, gofuse.EBADF
	}
	n, writer := o.tree, in.Pid
	if in.WriteFlags&gofuse.WRITE_CACHE != 0 { // pages of a mapping, which a thread of the kernel may write
		writer = o.opener
	}
	fence, err := t.fence(writer)
	if err != nil {
		return 0, t.failed("write", n, err)
	}
	n.io.Lock()
	defer n.io.Unlock()
	if t.followAppends(n); in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		t.dropPrivileges(n)
	}
	d, at := n.open.draft, int64(in.Offset)
	flags, author := originOf(in)
	if d.Fence(fence); flags&syscall.O_APPEND != 0 { // the kernel may not know where the end is
		at = d.Size()
		_, err = d.Append(data)
	} else {
		_, err = d.WriteAt(data, at)
	}
	if err != nil {
		return 0, t.failed("write", n, err)
	}
	n.edited(at, int64(len(data)), author)
	t.fs.metrics.writtenBytes.Add(float64(len(data)))
	if flags&syscall.O_DSYNC != 0 {
		return uint32(len(data)), t.commit(n)
	}
	return uint32(len(data)), gofuse.OK
}

// failed answers a call of a draft that has failed.
func (t *treeFS) failed(op string, n *treeNode, err error) gofuse.Status {
	status := t.fs.faults.status(op, n.path(), err)
	if status == gofuse.EINTR { // the mount is ending, and musl takes EINTR from close(2) for success
		return gofuse.Status(syscall.ENOTCONN)
	}
	return status
}

func (t *treeFS) Fallocate(cancel <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	o := t.fileOf(&in.InHeader, in.Fh)
	switch {
	case o == nil:
		return t.fileSystem.Fallocate(cancel, in)
	case !o.writes:
		return gofuse.EBADF
	case in.Mode&^allocateModes != 0:
		return gofuse.ENOTSUP
	}
	n := o.tree
	fence, err := t.fence(in.Pid)
	if err != nil {
		return t.failed("fallocate", n, err)
	}
	n.io.Lock()
	defer n.io.Unlock()
	n.open.draft.Fence(fence)
	from := n.open.draft.Size()
	if in.Mode&zeroingModes != 0 {
		from = min(from, int64(in.Offset))
	}
	changed, err := allocate(n.open.draft.Writer, in)
	if changed {
		n.edited(from, 0, anybody)
	}
	return t.failed("fallocate", n, err)
}

// Flush commits as writable.Flush does. What is written to a removed file needs no commit.
func (t *treeFS) Flush(cancel <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	o := t.fileOf(&in.InHeader, in.Fh)
	if o == nil {
		return t.fileSystem.Flush(cancel, in)
	}
	if !o.writes {
		return gofuse.OK
	}
	n := o.tree
	n.io.Lock()
	defer n.io.Unlock()
	d := n.open.draft
	_, own := d.authors[in.LockOwner]
	_, unknown := d.authors[anybody]
	if err := d.Err(); err != nil || n.isRemoved() {
		return t.failed("commit", n, err)
	}
	if own || unknown || n.unsaved != nil && len(d.authors) == 0 && (!d.rewrites || t.fs.isLastClose(o, t.number(n), in.Pid)) {
		return t.commit(n)
	}
	return gofuse.OK
}

// Fsync commits what anybody has written, also by a descriptor that only reads.
func (t *treeFS) Fsync(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	o := t.fileOf(&in.InHeader, in.Fh)
	if o == nil {
		return t.fileSystem.Fsync(cancel, in)
	}
	n := o.tree
	if current := t.nodes.of(n.inode); current != nil && o.file != nil {
		n = current
	}
	n.io.Lock()
	defer n.io.Unlock()
	if n.open == nil || n.open.draft == nil {
		return gofuse.OK
	}
	return t.commit(n)
}

// commit returns when the tree has what was written to a node with a draft, and takes it for finished.
// io is held.
func (t *treeFS) commit(n *treeNode) gofuse.Status {
	d := n.open.draft
	status := t.store(n, false)
	if status != gofuse.OK {
		return status
	}
	if clear(d.authors); !d.unfinished || n.isRemoved() {
		return gofuse.OK
	}
	err := t.trees.Closed(t.writing, n.mount, n.inode)
	if d.unfinished = err != nil; errs.KindOf(err) == errs.Stale { // it was removed
		return gofuse.OK
	}
	return t.failed("commit", n, err)
}

// commitUnasked is commit where the writer has neither closed nor synced.
func (t *treeFS) commitUnasked(n *treeNode) gofuse.Status {
	if !n.back {
		return t.commit(n)
	}
	return t.store(n, true)
}

func (t *treeFS) store(n *treeNode, unasked bool) gofuse.Status {
	d, u := n.open.draft, n.unsaved
	if u == nil {
		return t.failed("commit", n, d.Err())
	}
	times := client.AttrChange{MTime: new(u.mtime)} // which programs may have seen
	if !u.atime.IsZero() {
		times.ATime = new(u.atime)
	}
	base, commit := d.Entry(), d.Sync
	if unasked {
		commit = d.Save
	}
	err := d.SetAttr(times)
	if err == nil {
		err = commit()
	}
	if n.back && d.Entry() != n.version { // else there was nothing to commit
		d.unfinished = unasked || d.Entry() == base // a writer that jumps a lot saves by itself
	}
	if err == nil {
		err = t.advance(n, d.Entry())
	}
	if err != nil {
		return t.failed("commit", n, err)
	}
	own := *n.version
	own.Asked = time.Now() // later answers count, also the older versions that a restore brings back
	t.committed.Add(n.inode, &own)
	d.rewrites = false
	t.changed.Store(new(time.Now()))
	if n.version != base && n.version.Inode().Prior != base.Inode().Version { // it has the changes of others too
		t.dropPages(n)
	}
	return gofuse.OK
}

// run commits the appends to files that stay open, until ctx ends.
func (t *treeFS) run(ctx context.Context) {
	for wait.For(ctx, time.Second) == nil {
		t.save(time.Now().Add(-saveAfter))
	}
}

// cutOff ends the commits that still wait a moment after ctx has ended.
func (t *treeFS) cutOff(ctx context.Context) {
	<-ctx.Done()
	select {
	case <-t.writing.Done():
	case <-time.After(saveAtEnd):
		t.stopWriting()
	}
}

// save commits the files that were only appended to, the first time before a limit.
func (t *treeFS) save(limit time.Time) {
	var all errgroup.Group
	all.SetLimit(maxSaving)
	for _, n := range t.nodes.unsavedBefore(limit) {
		all.Go(func() error {
			n.io.Lock()
			defer n.io.Unlock()
			if n.unsaved != nil && !n.open.draft.rewrites && !n.open.draft.Outgrown() && !n.isRemoved() && n.open.draft.Err() == nil {
				t.commitUnasked(n) // a failure is logged, and told by the next call
			}
			return nil
		})
	}
	_ = all.Wait() // none fails
}

// end commits appends, and discards the other changes of programs that were cut off.
func (t *treeFS) end() {
	t.save(time.Now())
	t.stopWriting()
	for _, n := range t.nodes.unsavedBefore(time.Now()) {
		n.io.Lock()
		if n.unsaved != nil && !n.isRemoved() {
			t.fs.log.Warn("the mount ended while a file was rewritten; what was not closed or synced is lost", slog.String("path", n.path()))
			n.open.draft.Abort()
		}
		n.io.Unlock()
	}
	t.fileSystem.end()
}
