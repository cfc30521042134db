package treefs

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
)

// The calls that change a range without writing it. The leader does that, behind what the draft has committed.

const (
	// minShared is the length below which bytes are copied, and not shared.
	minShared = 1 << 20
	// maxShared is the most that Linux moves in one call.
	maxShared = 1<<31 - 4096
)

// rangeChange is one such call. The io of its node is held.
type rangeChange struct {
	*FS
	n       *node
	d       *draft
	op      string
	session uint64 // its fence
}

func (o *openFile) changeRange(op string, pid uint32, change func(rangeChange) gofuse.Status) gofuse.Status {
	t, n := o.fs, o.node
	fence, err := t.fence(pid)
	if err != nil {
		return t.failed(op, n, err)
	}
	defer t.dropMirrors(n)
	n.io.Lock()
	defer n.io.Unlock()
	t.follow(n)
	return change(rangeChange{t, n, n.open.draft, op, fence})
}

// write enters a change of the draft.
func (c rangeChange) write(err error) gofuse.Status {
	c.d.Fence(c.session)
	c.n.edited(0, openfile.Anybody)
	return c.failed(c.op, c.n, err)
}

// commitBy commits the draft, and then has the leader make the next version.
func (c rangeChange) commitBy(change func(*client.Trees) error) gofuse.Status {
	n, d := c.n, c.d
	if status := c.commit(n, byMount); status != gofuse.OK {
		return status
	}
	old := n.version
	if err := change(c.Leader.Fenced(c.session)); err != nil {
		return c.failed(c.op, n, err)
	}
	n.edited(0, openfile.Anybody)
	d.unfinished = d.unfinished || n.back && d.Entry().Tag != old.Tag
	return c.failed(c.op, n, c.advanceToOwn(n, false))
}

func (o *openFile) Fallocate(in *gofuse.FallocateIn) gofuse.Status {
	e := block.Extent{Offset: int64(in.Offset), Length: int64(in.Length)}
	return o.changeRange("fallocate", in.Pid, func(c rangeChange) gofuse.Status {
		if in.Mode&unix.FALLOC_FL_PUNCH_HOLE != 0 {
			return c.punch(e.Intersect(block.Extent{Length: block.MaxWritten}))
		}
		status := c.reserve(e) // first, so that a refusal changes nothing
		if status == gofuse.OK && in.Mode&unix.FALLOC_FL_ZERO_RANGE != 0 {
			if status = c.punch(e); status == gofuse.OK {
				status = c.reserve(e)
			}
		}
		if status != gofuse.OK || in.Mode&unix.FALLOC_FL_KEEP_SIZE != 0 || e.End() <= c.d.Size() {
			return status
		}
		return c.write(c.d.Truncate(e.End()))
	})
}

// reserve does nothing under write-back, which has no quota.
func (c rangeChange) reserve(e block.Extent) gofuse.Status {
	if c.n.back {
		return gofuse.OK
	}
	entry, err := c.Leader.Fenced(c.session).Reserve(c.d.Writer, e)
	c.did(entry)
	c.d.reserves = c.d.reserves || err == nil
	return c.failed(c.op, c.n, err)
}

// release gives back what is reserved in a range of a node with a draft. io is held.
func (t *FS) release(n *node, e block.Extent) error {
	e = e.Intersect(block.Extent{Length: block.MaxWritten})
	if d := n.open.draft; e.IsEmpty() || n.known().Inode().Reserved == 0 && (!d.reserves || !d.rewrites()) {
		return nil
	}
	entry, err := t.Leader.Release(n.open.draft.Writer, e)
	t.did(entry)
	return err
}

// punch writes zeros where it can make no hole.
func (c rangeChange) punch(e block.Extent) gofuse.Status {
	if e.IsEmpty() || e.Offset >= c.d.Size() {
		return c.failed(c.op, c.n, c.release(c.n, e))
	}
	// The commit of the first zero brings bytes that are in an object back into segments.
	for _, zeros := range []block.Extent{{Offset: e.Offset, Length: 1}, e} {
		if c.d.mayCommitEarly() {
			if status := c.commitBy(func(leader *client.Trees) error { return leader.Punch(c.d.Writer, e) }); status != gofuse.ENOTSUP {
				return status
			}
		}
		if status := c.write(c.d.Zero(zeros)); status != gofuse.OK {
			return status
		}
	}
	return gofuse.OK
}

// CopyFrom answers a COPY_FILE_RANGE. A rewrite shares nothing, since its file is to keep the old bytes until the close.
func (o *openFile) CopyFrom(from openfile.Ops, in *gofuse.CopyFileRangeIn) (copied uint32, status gofuse.Status) {
	source, ok := from.(*openFile)
	if !ok || o.node.back || source.node.mount != o.node.mount || in.OffIn != in.OffOut || in.Len < minShared {
		return 0, gofuse.ENOTSUP
	}
	version, unsaved := source.newest()
	e := block.Extent{Offset: int64(in.OffIn), Length: int64(min(in.Len, maxShared))}.Intersect(block.Extent{Length: version.Size})
	if unsaved != nil || e.Length < minShared {
		return 0, gofuse.ENOTSUP
	}
	status = o.changeRange("copy", in.Pid, func(c rangeChange) gofuse.Status {
		if c.d.Size() == 0 {
			c.d.shares = !c.d.rewrites()
		}
		if !c.d.shares || c.d.rewrites() || e.Offset < c.d.Size() {
			return gofuse.ENOTSUP
		}
		status := c.commitBy(func(leader *client.Trees) error { return leader.Share(c.d.Writer, version, e) })
		if c.d.shares = status == gofuse.OK; c.d.shares {
			copied = uint32(c.d.Size() - e.Offset)
		} else if status == gofuse.EACCES || status == kernel.Retry { // the source may still be read by its descriptor
			return gofuse.ENOTSUP
		}
		return status
	})
	return copied, status
}
