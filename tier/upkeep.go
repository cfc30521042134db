package tier

import (
	"errors"
	"os"
	"sync"
	"time"

	"millrace/internal/errs"
	"millrace/internal/vfs"
	"millrace/tier/internal/index"
)

// checkpoint makes everything durable that is recorded so far, and records
// that. Without anything new it does nothing, unless flags ask for a record.
func (d *dir) checkpoint(flags uint8) error {
	d.upkeepMu.Lock()
	defer d.upkeepMu.Unlock()
	if err := d.failure(); err != nil {
		return err
	}
	return d.checkpointLocked(flags)
}

func (d *dir) checkpointLocked(flags uint8) error {
	written := d.unsynced.Load()
	if written == 0 && flags == 0 {
		return nil
	}
	// A page is written before its record, so the sync covers the pages of
	// all records before this position.
	pos := d.index.Position()
	if err := d.sync(); err != nil {
		return err
	}
	if d.logLost || d.unproven.any() {
		return nil // not all that was recorded is on the disk
	}
	err := d.index.Append(index.AppendFrame(nil, &index.Record{
		Type: index.TypeCheckpoint, Flags: flags, Segment: pos.Segment,
		Offset: uint64(pos.Offset),
		UnixMS: uint64(time.Now().UnixMilli()),
	}))
	if err != nil {
		return err
	}
	d.unsynced.Add(-written)
	return nil
}

// untidyParts are the parts that upkeep has to come back to.
type untidyParts struct {
	mu    sync.Mutex
	parts map[*part]struct{}
}

// add notes a part that was left empty, or that may have blocks with nothing but spoiled pages.
// A part that is evicted as a whole keeps its spoiled pages: it may be sent from its file, and
// what sits in a socket's queue must not become zeros.
func (u *untidyParts) add(p *part) {
	if !p.has(partByBlock) && !p.empty() {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.parts == nil {
		u.parts = map[*part]struct{}{}
	}
	u.parts[p] = struct{}{}
}

// take empties the set and returns it.
func (u *untidyParts) take() map[*part]struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	parts := u.parts
	u.parts = nil
	return parts
}

// tidy gives the space of spoiled pages back and drops parts that are empty.
// What somebody uses, or what fails, is left for the next round.
func (d *dir) tidy() {
	d.superseded.prune()
	for p := range d.untidy.take() {
		d.punchSpoiled(p)
		d.dropEmpty(p)
	}
}

// punchSpoiled punches the blocks that nobody has pinned and that have spoiled
// pages alone, if the kernel proves that nobody else has the file.
func (d *dir) punchSpoiled(p *part) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var units []*unit
	p.all(func(u *unit) {
		if u.count() == 0 && u.spoiledPages() != nil {
			units = append(units, u)
		}
	})
	if p.has(partDead) || !p.has(partByBlock) || units == nil {
		return
	}
	f, err := d.openPart(p)
	if err == nil {
		err = d.prove(f)
	}
	if err != nil {
		d.untidy.add(p)
		return
	}
	defer d.unprove(f)
	for _, u := range units {
		if u.pins.Load() > 0 {
			d.untidy.add(p)
			continue
		}
		if err := d.punchBlock(f, u); err != nil {
			d.ioError("punch spoiled pages", err)
			d.untidy.add(p)
			return
		}
		d.forgetBlock(u)
	}
}

// shrink evicts down to the limit, when others filled the file system, or a
// start needed space for its index.
func (d *dir) shrink() {
	d.evictMu.Lock()
	defer d.evictMu.Unlock()
	refused := 0
	for range 1024 { // the rest at the next round
		if st := d.ledger.state(); st.used <= st.limit {
			return
		}
		done, found := d.evictNext(refused, d.nextToEvict)
		if !done {
			refused++
		}
		if !found || refused > maxRefused {
			return
		}
	}
}

// maxIndexFiles bounds the segments that restarts leave behind.
const maxIndexFiles = 10

// compact writes a snapshot and starts a new log segment, when the log has
// outgrown the last snapshot or lost something, or always when forced. It does
// nothing while pages are suspect: a snapshot says that all is on the disk.
func (d *dir) compact(force bool) error {
	d.upkeepMu.Lock()
	defer d.upkeepMu.Unlock()
	if err := d.failure(); err != nil {
		return err
	}
	if d.logLost && d.unproven.lastSynced() {
		// What is appended to where something was lost may be lost as well.
		if err := d.rotate(); err != nil {
			return err
		}
		d.logLost = false
	}
	if d.logLost || d.unproven.any() {
		return nil
	}
	d.indexSpace.mu.Lock()
	files := len(d.indexSpace.files)
	d.indexSpace.mu.Unlock()
	if !force && !d.snapshotDue && files <= maxIndexFiles && d.index.Grown() < max(d.snapshot, 4*d.index.Chunk) {
		return nil
	}
	// A short segment is read again on top of the snapshot; when the last
	// attempt failed there is no need for yet another one.
	if force || d.index.Position().Offset > d.index.Chunk/2 {
		if err := d.rotate(); err != nil {
			return err
		}
	}
	return d.writeSnapshot()
}

// rotate starts a new log segment. When it returns, what the segments before
// it say is in memory.
func (d *dir) rotate() error {
	seq := d.index.Position().Segment + 1
	chunk := d.index.Chunk
	if err := d.reserve(chunk, 1, d.nextToEvict); err != nil {
		return err
	}
	f, err := d.index.NewSegment(seq)
	if err != nil {
		d.ledger.cancel(chunk, 1)
		return err
	}
	d.ledger.written(chunk)
	oldName := index.SegmentName(d.index.Dir, seq-1)
	d.gate.Lock()
	old := d.index.Use(f, seq)
	d.gate.Unlock()

	d.indexSpace.mu.Lock()
	d.indexSpace.files[index.SegmentName(d.index.Dir, seq)] += chunk // it may have been extended by now
	d.indexSpace.mu.Unlock()
	if old == nil {
		return nil
	}
	err = d.trim(old, oldName)
	return errors.Join(err, old.Close())
}

// trim gives back the space of a finished segment that was never written.
func (d *dir) trim(f vfs.File, name string) error {
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	if err := f.Truncate(fi.Size()); err != nil {
		return err
	}
	if fi, err = f.Stat(); err != nil {
		return err
	}
	d.chargeIndex(name, roundUp(vfs.Allocated(fi), d.block))
	return nil
}

// chargeIndex sets what an index file takes; 0 forgets it. Its inode is
// charged by its maker.
func (d *dir) chargeIndex(name string, bytes int64) {
	d.indexSpace.mu.Lock()
	defer d.indexSpace.mu.Unlock()
	d.ledger.add(bytes-d.indexSpace.files[name], 0)
	if d.indexSpace.files[name] = bytes; bytes == 0 {
		delete(d.indexSpace.files, name)
	}
}

// snapshotWriter collects frames and writes them in large pieces, within the
// space that was reserved.
type snapshotWriter struct {
	d       *dir
	f       vfs.File
	buf     []byte
	off     int64
	charged int64
	records uint64
}

const snapshotPiece = 1 << 20

func (w *snapshotWriter) flush() error {
	end := w.off + int64(len(w.buf))
	if need := roundUp(end, w.d.block) - w.charged; need > 0 {
		if err := w.d.reserve(need, 0, w.d.nextToEvict); err != nil {
			return err
		}
		w.d.ledger.written(need)
		w.charged += need
	}
	if _, err := w.f.WriteAt(w.buf, w.off); err != nil {
		return err
	}
	w.off, w.buf = end, w.buf[:0]
	return nil
}

// writeSnapshot writes what memory says, and then removes the segments and
// snapshots that it replaces. Records that come meanwhile are in the current
// segment, which is read after the snapshot; applying them twice is harmless.
func (d *dir) writeSnapshot() (err error) {
	seq := d.index.Position().Segment
	name := index.SnapshotName(d.index.Dir, seq)
	if !d.ledger.reserve(0, 1) {
		return errs.E(errs.NoSpace, "", "", nil)
	}
	f, err := d.fs.OpenFile(name+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		d.ledger.cancel(0, 1)
		return err
	}
	w := &snapshotWriter{d: d, f: f, buf: index.Header{Magic: index.SnapshotMagic, Seq: seq, Boot: d.index.Boot}.Encode()}
	err = w.writeAll()
	if err == nil {
		err = d.sync() // the pages as well as the file
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = d.fs.Rename(name+tempSuffix, name)
	}
	if err == nil {
		err = d.fs.SyncDir(d.index.Dir)
	}
	if err != nil {
		if rmErr := d.fs.Remove(name + tempSuffix); rmErr == nil {
			d.ledger.free(w.charged, 1)
		}
		return err
	}
	d.indexSpace.mu.Lock()
	d.indexSpace.files[name] = w.charged
	d.indexSpace.mu.Unlock()
	d.snapshot, d.snapshotDue = w.off, false
	d.index.Restart()
	return d.removeIndexBefore(seq)
}

// writeAll writes all parts in the order of the policy, so that it survives a
// restart.
func (w *snapshotWriter) writeAll() error {
	for p := range w.d.partsAndCopies {
		w.addPartByBlock(p)
		if err := w.flushPiece(); err != nil {
			return err
		}
	}
	for _, u := range w.d.units() {
		w.addUnit(u)
		if err := w.flushPiece(); err != nil {
			return err
		}
	}
	w.buf = index.AppendFrame(w.buf, &index.Record{Type: index.TypeEnd, Records: w.records})
	return w.flush()
}

func (w *snapshotWriter) flushPiece() error {
	if len(w.buf) < snapshotPiece {
		return nil
	}
	return w.flush()
}

// addPartByBlock writes the record of a part that is evicted by block. It may
// have no block now, and be filled again with no other record of it in the
// log.
func (w *snapshotWriter) addPartByBlock(p *part) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.has(partByBlock) && p.has(partLogged) && !p.has(partDead) && w.d.store.dirOf(p) == w.d {
		w.addPart(p)
	}
}

// addPart writes the records of a part, without its pages. p.mu is held.
func (w *snapshotWriter) addPart(p *part) {
	w.buf = appendPart(w.buf, p)
	w.records++
	if p.metadata != "" {
		w.buf = appendMetadata(w.buf, p, p.metadata)
		w.records++
	}
}

// addUnit writes the pages of u, and before them the record of a part that is
// evicted as a whole. Such a part is written without pages, too, when those
// failed their checks: they may be filled again.
func (w *snapshotWriter) addUnit(u *unit) {
	p := u.part
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.has(partDead) || !p.has(partLogged) { // a unit is kept before its first page
		return
	}
	if !p.has(partByBlock) {
		w.addPart(p)
	}
	var flags uint8
	if u.state.Load()&unitVisited != 0 {
		flags = index.FlagVisited
	}
	perBlock := int64(p.blockPages)
	first, end := u.unitPages()
	var crcs []uint32
	for page := first; page < end; page++ {
		if !u.hasPage(page) {
			continue
		}
		start := page
		crcs = crcs[:0]
		for page < end && u.hasPage(page) && page/perBlock == start/perBlock {
			crcs = append(crcs, u.crcOf(page))
			page++
		}
		page--
		w.buf = appendPages(w.buf, p, start, crcs, flags)
		w.records++
	}
	if u.isReplicaBlock() {
		w.buf = appendBlockKind(w.buf, u)
		w.records++
	}
}

// removeIndexBefore removes segments and snapshots older than seq.
func (d *dir) removeIndexBefore(seq uint64) error {
	entries, err := d.fs.ReadDir(d.index.Dir)
	if err != nil {
		return err
	}
	var problems []error
	for _, e := range entries {
		if n, magic := index.ParseName(e.Name()); magic == "" || n >= seq {
			continue
		}
		name := d.index.Dir + string(os.PathSeparator) + e.Name()
		if err := d.fs.Remove(name); err != nil {
			problems = append(problems, err)
			continue
		}
		d.chargeIndex(name, 0)
		d.ledger.free(0, 1)
	}
	return errors.Join(problems...)
}

// close writes a last checkpoint that says that nothing is under way, and
// lets the directory go.
func (d *dir) close() error {
	d.upkeepMu.Lock()
	defer d.upkeepMu.Unlock()
	// No record may come behind the last one.
	d.gate.Lock()
	var flags uint8
	if !d.unknown.Load() && !d.unrecorded() {
		flags = index.FlagClean
	}
	err := d.checkpointLocked(flags)
	if err == nil {
		err = d.index.Sync()
	}
	err = errors.Join(err, d.index.Close())
	d.gate.Unlock()
	d.closeIdle()
	return errors.Join(err, d.lock.Close())
}

// unrecorded reports whether there is a file that the index does not know,
// since nothing of it could be kept.
func (d *dir) unrecorded() bool {
	for p := range d.partsAndCopies {
		p.mu.Lock()
		found := p.flags&(partCreated|partLogged|partDead) == partCreated && d.store.dirOf(p) == d
		p.mu.Unlock()
		if found {
			return true
		}
	}
	return false
}

// closeIdle closes the descriptors that no handle uses; the others go with
// their handles.
func (d *dir) closeIdle() {
	d.files.mu.Lock()
	d.files.limit = 0
	var idle []*openFile
	for i := 0; i < len(d.files.slots); i++ {
		f := d.files.slots[i]
		if !f.part.mu.TryLock() {
			continue
		}
		if f.refs == 0 {
			f.part.file = nil
			d.files.drop(f)
			idle = append(idle, f)
			i--
		}
		f.part.mu.Unlock()
	}
	d.files.mu.Unlock()
	for _, f := range idle {
		d.closeFile(f)
	}
}
