package pathfs

import (
	"context"
	"sync"
	"time"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

// source is where the bytes of an open node are, when they are not in the version that
// was opened: since this mount writes the file, or has renamed or removed it.
type source struct {
	file   openfile.File // or else
	writer *client.Writer
	record *client.WriterRecord // of one that is only read
}

func (s *source) read(ctx context.Context, p []byte, off int64) (int, error) {
	if s.file == nil {
		return s.writer.ReadAt(p, off)
	}
	return s.file.ReadAtContext(ctx, p, off)
}

func (s *source) close() {
	if s.file == nil {
		s.writer.Abort()
	} else {
		_ = s.file.Close() // it was only read
	}
}

// readFrom sets the source, and closes the one before. The caller counts as an open, or
// was the last.
func (o *opening) readFrom(s *source) {
	if before := o.source.Swap(s); before != nil {
		before.close()
	}
}

// readVersion makes e the source. If it cannot be opened, the readers keep what they have.
func (f *FS) readVersion(n *node, o *opening, e *client.Entry) {
	if file, err := f.OpenEntry(f.Req.Life, e); err == nil {
		o.readFrom(&source{file: file})
		f.table.recordOpening(n, o)
	}
}

// reading is a node that is open for reading alone.
type reading struct {
	node    *node
	opening *opening
	entry   *client.Entry
}

// readings returns those of a path, the newest first. They stay open until done.
func (f *FS) readings(p string) (all []reading, done func()) {
	for _, n := range f.table.nodesAt(p) {
		if o, e := f.opens.current(n); o != nil && f.opens.share(n, o) {
			all = append(all, reading{n, o, e})
		}
	}
	return all, func() {
		for _, r := range all {
			f.opens.leave(r.node, r.opening)
		}
	}
}

// carryOver has those who read the version with that tag go on with e, which has the same bytes.
func (w *Through) carryOver(all []reading, tag string, e *client.Entry) {
	for _, r := range all {
		if r.entry.Tag != tag || r.entry.Size != e.Size || fileattr.TypeOf(e) != fileattr.TypeFile {
			continue
		}
		w.table.relabel(r.node, e)
		if !r.opening.backing.IsSet() && r.entry.FileID != e.FileID {
			w.readVersion(r.node, r.opening, e)
		}
	}
}

// keepingBytes makes a change that may give the bytes at p another version: a rename, or
// one of attributes. The file keeps its inode number, and its readers go on. They must
// not go on with other bytes, so the change is first tried for their version alone.
func (w *Through) keepingBytes(p string, change func(ifVersion string) (*client.Entry, error)) error {
	var number uint64
	if nodes := w.table.nodesAt(p); len(nodes) > 0 {
		v, _ := w.table.state(nodes[0])
		number = w.Numbers.Of(v.ino)
	}
	all, done := w.readings(p)
	defer done()
	var tag string
	if len(all) > 0 {
		tag = all[0].entry.Tag
	}
	e, err := change(tag)
	if tag != "" && errs.KindOf(err) == errs.Stale {
		all = nil
		e, err = change("")
	}
	if err != nil {
		return err
	}
	if number > kernel.RootID {
		w.Numbers.Set(fileattr.DerivedNumber(e), number)
	}
	w.learn(e)
	w.carryOver(all, tag, e)
	for _, n := range w.table.nodesAt(e.Path) {
		w.table.turn(n, e, time.Now())
	}
	return nil
}

// unlinkKeepingOpen calls remove, which unlinks p, and keeps its data readable through open
// descriptors.
func (w *Through) unlinkKeepingOpen(p string, remove func() error) error {
	if d := w.table.draftAt(p, false); d != nil {
		inner := remove
		remove = func() error { return d.writer.Unlink(inner) }
	}
	for _, n := range w.table.nodesAt(p) {
		if o, _ := w.opens.current(n); o != nil && !o.backing.IsSet() {
			w.opens.awaitClose(w.Req.Life, n, releaseTimeout)
		}
	}
	all, done := w.readings(p)
	defer done()
	for _, r := range all {
		if !r.opening.backing.IsSet() && r.entry.Size > 0 && !w.readLocal(r) {
			inner := remove
			remove = func() error { return w.preserve(r, inner) }
		}
	}
	return remove()
}

// readLocal makes the cached file of this host the source, and reports whether there is one.
func (w *Through) readLocal(r reading) bool {
	file, err := w.OpenEntry(w.Req.Life, r.entry)
	if err != nil {
		return false
	}
	o := w.newFile(r.node, file, r.entry.Size)
	if !w.Files.UseLocal(w.Req.Life, &o.Handle) {
		w.Files.CloseFile(&o.Handle)
		return false
	}
	r.opening.readFrom(&source{file: file})
	return true
}

// preserve has a worker keep the bytes of a file through remove, as a draft without a
// name. Where it cannot, the file is removed all the same, and its readers may get ESTALE.
func (w *Through) preserve(r reading, remove func() error) error {
	writer, err := w.changer.OpenWriter(fairshare.WithUser(w.Req.Life, "readers of removed files"), r.node.path(), client.WriteOptions{Keep: true})
	if err != nil {
		return remove()
	}
	remove = sync.OnceValue(remove)
	if e := writer.Entry(); e == nil || e.FileID != r.entry.FileID || writer.Unlink(remove) != nil {
		writer.Abort()
		return remove()
	}
	r.opening.readFrom(&source{writer: writer, record: writer.Record()})
	w.table.recordOpening(r.node, r.opening)
	return nil
}
