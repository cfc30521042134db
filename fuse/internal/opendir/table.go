package opendir

import (
	"context"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/ledger"
)

// Dir is an open directory of one kind of node.
type Dir interface {
	Path() string
	// Node returns its node ID.
	Node() uint64
	// Ino returns its inode number.
	Ino() uint64
	// List feeds its entries, and reports whether it came to their end. With anew they come from the masters.
	List(ctx context.Context, anew bool, to *Feeder) (end bool, err error)
	// Describe returns the name, inode number and type of an entry.
	Describe(l Listed) gofuse.DirEntry
	// Refer may give an entry of a READDIRPLUS its node. One without is looked up when it is used.
	Refer(l Listed, out *gofuse.EntryOut)
}

// Table holds the open directories of a mount. It is safe for concurrent use.
type Table struct {
	Ledger *ledger.Ledger // may be nil

	streams kernel.Handles[*stream]
	req     *kernel.Requests
	faults  *kernel.FaultLog
}

// NewTable returns an empty table.
func NewTable(req *kernel.Requests, faults *kernel.FaultLog) *Table {
	return &Table{req: req, faults: faults}
}

// Open returns a handle of dir, whose listing may be so many chunks or pages ahead of its reader.
func (t *Table) Open(dir Dir, ahead int) uint64 {
	d := &stream{dir: dir, req: t.req, ahead: ahead, base: firstListed}
	handle := t.streams.Add(d)
	t.record(handle, d)
	return handle
}

// Read answers a READDIR, or with plus a READDIRPLUS.
func (t *Table) Read(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList, plus bool) gofuse.Status {
	d, ok := t.streams.Get(in.Fh)
	if !ok {
		return gofuse.EBADF
	}
	ctx := t.req.Context(cancel, in.Pid)
	defer ctx.End()
	err := d.read(ctx, in.Offset, func(l Listed, next uint64) bool {
		de := gofuse.DirEntry{Name: "..", Mode: syscall.S_IFDIR}
		if next > firstListed {
			e := d.describe(l)
			de = gofuse.DirEntry{Name: e.Name, Ino: e.Ino, Mode: e.Mode}
		} else if next == 1 {
			de.Name, de.Ino = ".", d.dir.Ino()
		}
		if de.Off = next; !plus {
			return out.AddDirEntry(de)
		}
		entry := out.AddDirLookupEntry(de)
		if entry != nil && l.Entry != nil { // "." and ".." refer to no node
			if d.dir.Refer(l, entry); entry.NodeId != 0 {
				out.FixMode(entry.Mode)
			}
		}
		return entry != nil
	})
	t.record(in.Fh, d)
	return t.faults.Status("readdir", d.dir.Path(), err)
}

// Release ends a handle.
func (t *Table) Release(fh uint64) {
	if d, ok := t.streams.Remove(fh); ok {
		t.close(d)
	}
}

// Len returns the number of handles.
func (t *Table) Len() int { return t.streams.Len() }

// Close releases what the kernel left open when the mount was cut off.
func (t *Table) Close() {
	for _, d := range t.streams.Drain() {
		t.close(d)
	}
}
