package treefs

import (
	"context"
	"errors"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

// checkTimeout bounds the wait of a read for the leader, without whom it goes on with its version.
const checkTimeout = 500 * time.Millisecond

// VersionGone leaves the error to Read.
func (o *openFile) VersionGone() (repeated bool) {
	o.fs.Entries.Drop(o.path)
	return true
}

// Read is repeated for as long as it finds its version replaced by one that the node can move to.
func (o *openFile) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	t, n := o.fs, o.node
	if n.oldPages.Store(false); o.Writes || in.Flags&syscall.O_DIRECT != 0 { // the kernel asks for no attributes before these
		t.revalidate(n)
	}
	for reopened := false; ; {
		if n.next() != nil {
			n.io.Lock()
			t.follow(n)
			n.io.Unlock()
		}
		version, live := n.state()
		var res gofuse.ReadResult
		var status gofuse.Status
		if live {
			res, status = o.readLive(cancel, in, buf)
		} else {
			res, status = t.Files.Read(cancel, in, buf, &o.Handle)
		}
		if status != kernel.Retry {
			return res, status
		}
		if status := t.findVersion(cancel, in.Pid, n); status != gofuse.OK {
			return nil, status
		}
		if now, _ := n.state(); now.Tag == version.Tag {
			if reopened || now == version {
				return nil, t.Faults.Status("read", o.path, errs.Errorf(errs.Stale, "the version that was opened is gone").WithHint("open the file again"))
			}
			reopened = true
		}
	}
}

func (n *node) state() (version *client.Entry, live bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.version, n.live
}

// readLive is kernel.Retry if the node's version is gone.
func (o *openFile) readLive(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	t, n := o.fs, o.node
	ctx := t.Req.Context(cancel, in.Pid)
	defer ctx.End()
	n.io.RLock()
	defer n.io.RUnlock()
	var got int
	var err error
	if buf, d := buf[:min(int(in.Size), len(buf))], n.open.draft; d != nil && d.wrote { // its versions are not worth caching
		got, err = d.ReadAt(buf, int64(in.Offset))
	} else {
		got, err = n.open.file.ReadAtContext(ctx, buf, int64(in.Offset))
	}
	if errors.Is(err, errs.Stale) {
		return nil, kernel.Retry
	}
	return t.Files.Reply(&o.Handle, buf, got, err)
}

// findVersion moves a node on whose version cannot be read. If that is still the newest, its ticket may
// have expired after a rename.
func (t *FS) findVersion(cancel <-chan struct{}, pid uint32, n *node) gofuse.Status {
	ctx := t.Req.Context(cancel, pid)
	defer ctx.End()
	n.io.Lock()
	defer n.io.Unlock()
	switch e, err := t.Leader.Stat(ctx, n.inode); {
	case err != nil:
		return t.Faults.Status("read", n.path(), err)
	case n.isBehind(e):
		return gofuse.OK
	case n.live && n.unsaved == nil && e.Tag == n.version.Tag:
		return t.failed("read", n, t.advance(n, e))
	default:
		return t.catchUp(n, e, "read")
	}
}

// revalidate asks for the newest version of an open node if the last answer has expired.
func (t *FS) revalidate(n *node) {
	n.mu.Lock()
	due := n.latest != nil && min(time.Since(n.latest.Asked), time.Since(n.checked)) > cacheTimeout
	if due {
		n.checked = time.Now()
	}
	if n.mu.Unlock(); !due {
		return
	}
	ctx, cancel := context.WithTimeout(t.Req.Life, checkTimeout)
	defer cancel()
	if e, err := t.Leader.Stat(ctx, n.inode); err == nil {
		n.hear(e)
	}
}
