package fuse

import (
	"cmp"
	"context"
	"path"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/errs"
)

const (
	// dirChunk is how many entries of a listing are handed over at once, and
	// dirAhead how many such chunks a listing may be ahead of its reader.
	dirChunk = 256
	dirAhead = 4
	// dirWindow is how many entries an open directory keeps at least (twice
	// as many at most), so that the kernel can ask again for what the
	// program's buffer had no room for.
	dirWindow = 8192
)

// The positions of an open directory: 0 is ".", 1 is "..", and from 2 on the
// listing in its order. The offset of an entry is the position behind it.
const firstListed = 2

// dirStream is an open directory. It reads a listing once, forward, in
// bounded memory; a position behind its window starts the listing anew. The kernel
// does not keep its pages (FOPEN_CACHE_DIR): with two readers at once nobody can say
// which listing they are of.
type dirStream struct {
	node  *node
	inode uint64 // in a tree; then node has only a path
	start func(anew bool) (chunks <-chan chunk, stop context.CancelFunc)

	mu     sync.Mutex // held for a READDIR
	chunks <-chan chunk
	stop   context.CancelFunc
	window []listed // entries from position base on
	base   uint64
	ended  bool
	anew   bool // listings are to come from the masters
	closed bool
}

// listed is one entry of a listing.
type listed struct {
	entry *client.Entry
	asked time.Time
	name  string // in a tree
	draft *draft // if the file is being written; then the entry has only its path
}

// chunk is a piece of a listing; the last one has an error or is the end.
type chunk struct {
	entries []listed
	err     error
	end     bool
}

func (f *fsys) OpenDir(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil || n.superseded.Load():
		return gofuse.Status(syscall.ESTALE)
	case !n.dir:
		return gofuse.ENOTDIR
	}
	out.Fh = f.dirs.add(&dirStream{node: n, base: firstListed, start: func(anew bool) (<-chan chunk, context.CancelFunc) {
		ctx, stop := f.req.begin()
		ch := make(chan chunk, dirAhead)
		f.req.workers.Go(func() {
			to := feeder{ctx: ctx, ch: ch}
			if !to.addDrafts(f.drafts.below(n.path()), n.path()) {
				return
			}
			if end, err := f.entries.List(ctx, n.path(), anew, to.add); end || err != nil {
				to.send(chunk{err: err, end: end})
			}
		})
		return ch, stop
	}})
	return gofuse.OK
}

// feeder cuts a listing into chunks.
type feeder struct {
	ctx     context.Context //nolint:containedctx // lives as long as the one listing
	ch      chan<- chunk
	part    []listed
	written map[string]bool // the paths that were fed as drafts
}

// addDrafts feeds the files of dir that are being written, which the under-store may not
// have yet; false ends the listing.
func (t *feeder) addDrafts(drafts []*draft, dir string) bool {
	if len(drafts) == 0 {
		return true
	}
	t.written = make(map[string]bool)
	for _, d := range drafts {
		if p := d.node.path(); path.Dir(p) == dir {
			t.written[p] = true
			t.part = append(t.part, listed{entry: &client.Entry{Path: p}, draft: d})
		}
	}
	return t.send(chunk{})
}

// add feeds an entry; false ends the listing.
func (t *feeder) add(e *client.Entry, asked time.Time) bool {
	if t.written[e.Path] {
		return true
	}
	t.part = append(t.part, listed{entry: e, asked: asked})
	return len(t.part) < dirChunk || t.send(chunk{})
}

// send hands over what was added, and c with it.
func (t *feeder) send(c chunk) bool {
	c.entries, t.part = t.part, nil
	select {
	case t.ch <- c:
		return true
	case <-t.ctx.Done():
		return false
	}
}

// at returns the entry at a position of the listing; ok is false behind its
// end. The caller holds d.mu.
func (d *dirStream) at(ctx context.Context, pos uint64) (l listed, ok bool, err error) {
	if pos < d.base || d.chunks == nil && !d.ended {
		d.rewind()
	}
	for pos >= d.base+uint64(len(d.window)) {
		if d.ended {
			return listed{}, false, nil
		}
		if d.chunks == nil {
			d.chunks, d.stop = d.start(d.anew)
		}
		select {
		case c := <-d.chunks:
			d.take(c)
			if c.err != nil {
				d.rewind()
				return listed{}, false, c.err
			}
		case <-ctx.Done():
			return listed{}, false, errs.Wrap(ctx.Err(), "list", d.node.path())
		}
	}
	return d.window[pos-d.base], true, nil
}

func (d *dirStream) take(c chunk) {
	d.window = append(d.window, c.entries...)
	if drop := len(d.window) - dirWindow; drop > dirWindow {
		d.window = append(d.window[:0:0], d.window[drop:]...)
		d.base += uint64(drop)
	}
	if c.end {
		d.ended = true
		d.halt()
	}
}

// rewind makes the next at start the listing anew.
func (d *dirStream) rewind() {
	d.halt()
	d.window, d.base, d.ended = nil, firstListed, false
}

func (d *dirStream) halt() {
	if d.stop != nil {
		d.stop()
	}
	d.chunks, d.stop = nil, nil
}

func (d *dirStream) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rewind()
	d.closed = true
}

// read adds entries from position pos on with add, which reports whether
// there was room.
func (d *dirStream) read(ctx context.Context, pos uint64, add func(l listed, next uint64) bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return errs.E(errs.Canceled, "list", d.node.path(), nil)
	}
	if pos == 0 && (d.chunks != nil || d.ended) {
		d.rewind() // rewinddir(3) sees the directory as it is now
		d.anew = true
	}
	for first := pos; ; pos++ {
		var l listed
		if pos >= firstListed {
			var ok bool
			var err error
			if l, ok, err = d.at(ctx, pos); err != nil && pos == first {
				return err
			} else if err != nil || !ok {
				return nil // what there is is answered; the error comes at the next call
			}
		}
		if !add(l, pos+1) {
			return nil
		}
	}
}

func (f *fsys) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return f.readDir(cancel, in, func(de gofuse.DirEntry, _ listed) bool { return out.AddDirEntry(de) })
}

func (f *fsys) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return f.readDir(cancel, in, func(de gofuse.DirEntry, l listed) bool {
		entry := out.AddDirLookupEntry(de)
		if entry == nil {
			return false
		}
		if l.entry != nil { // "." and ".." refer to no node
			if f.trees.serves(l.entry) {
				f.trees.standListed(entry, l)
				return true
			}
			if f.table.len() >= f.listedNodes || l.draft != nil || f.look.writes && f.entries.Outdated(l.entry.Path, l.entry.Dir, l.asked) {
				return true // with no node either: it is looked up when it is used
			}
			n, v, _ := f.table.refer(l.entry, l.asked)
			f.fillEntry(entry, n, v, f.dentries.validFor(n, l.asked, time.Until(l.entry.ValidUntil)))
			out.FixMode(entry.Mode)
		}
		return true
	})
}

func (f *fsys) readDir(cancel <-chan struct{}, in *gofuse.ReadIn, add func(gofuse.DirEntry, listed) bool) gofuse.Status {
	d, ok := f.dirs.get(in.Fh)
	if !ok {
		return gofuse.EBADF
	}
	ctx := f.req.context(cancel, in.Pid)
	defer ctx.end()
	err := d.read(ctx, in.Offset, func(l listed, next uint64) bool {
		de := gofuse.DirEntry{Mode: typeDir, Off: next}
		switch {
		case l.draft != nil:
			de.Name, de.Ino, de.Mode = path.Base(l.entry.Path), l.draft.ino, typeFile
		case l.name != "" || l.entry != nil && f.trees.serves(l.entry):
			de.Name, de.Ino, de.Mode = cmp.Or(l.name, path.Base(l.entry.Path)), l.entry.Inode().Number, l.entry.Inode().Type
			if l.entry.WriteBack {
				de.Ino = f.numbers.of(de.Ino)
			}
		case l.entry != nil:
			de.Name, de.Ino, de.Mode = path.Base(l.entry.Path), f.numbers.of(inode(l.entry)), typeOf(l.entry)
		case next == 1 && d.inode != 0:
			de.Name, de.Ino = ".", d.inode
		case next == 1:
			v, _ := f.table.state(d.node)
			de.Name, de.Ino = ".", f.numbers.of(v.ino)
		default:
			de.Name = ".."
		}
		return add(de, l)
	})
	return f.faults.status("readdir", d.node.path(), err)
}

func (f *fsys) ReleaseDir(in *gofuse.ReleaseIn) {
	if d, ok := f.dirs.remove(in.Fh); ok {
		d.close()
	}
}

// checkDir says whether a directory is still there, as far as the mount has heard. After a
// invalidation it has the node show the masters' time. valid is for attributes that are constant.
func (f *fsys) checkDir(cancel <-chan struct{}, pid uint32, n *node) (valid time.Duration, status gofuse.Status) {
	if !f.entries.Outdated(n.path(), true, f.table.checkedAt(n)) {
		if a, known := f.entries.Get(n.path()); known && a.Entry == nil && n.id != rootID && !f.entries.Overtaken(n.path(), &a) {
			return 0, gofuse.ENOENT
		}
		return dirTimeout, gofuse.OK
	}
	ctx := f.req.context(cancel, pid)
	defer ctx.end()
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK:
		return outageTimeout, gofuse.OK // what is cached below it stays within reach
	case n.id == rootID && (e == nil || !e.Dir): // the mount outlives what its root was
		return dirTimeout, gofuse.OK
	case e == nil:
		return 0, gofuse.ENOENT
	case !e.Dir:
		return 0, again
	}
	f.table.turn(n, e, asked)
	if f.entries.Outdated(n.path(), true, asked) {
		return outageTimeout, gofuse.OK
	}
	return dirTimeout, gofuse.OK
}
