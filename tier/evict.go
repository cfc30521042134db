package tier

import (
	"errors"
	"fmt"
	"io/fs"

	"millrace/internal/errs"
	"millrace/tier/internal/index"
)

// maxRefused bounds how many eviction candidates one reservation may find open elsewhere
// before it gives up.
const maxRefused = 64

// errInUse is why there is no space where nothing can be evicted.
var errInUse = fmt.Errorf("%w: all that is cached is in use", errs.NoSpace)

// makeSpace charges bytes and inodes, and evicts until they fit. The error is
// of kind NoSpace if they cannot.
func (d *dir) makeSpace(bytes, inodes int64) error {
	return d.makeSpaceBy(bytes, inodes, d.nextToEvict)
}

// makeSpaceBy is makeSpace with choose deciding what to evict.
func (d *dir) makeSpaceBy(bytes, inodes int64, choose func(refused int) *unit) error {
	if err := d.ensureLog(choose); err != nil {
		return err
	}
	return d.reserve(bytes, inodes, choose)
}

// reserve is makeSpaceBy that leaves the index log alone.
func (d *dir) reserve(bytes, inodes int64, choose func(refused int) *unit) error {
	if d.ledger.reserve(bytes, inodes) {
		return nil
	}
	d.evictMu.Lock()
	defer d.evictMu.Unlock()
	if st := d.ledger.state(); bytes > st.limit-st.reserved {
		return fmt.Errorf("%w: %d bytes are asked for, %d may be taken in all", errs.NoSpace, bytes, max(st.limit, 0))
	}
	d.held.sweep()
	for refused := 0; !d.ledger.reserve(bytes, inodes); {
		if err := d.failure(); err != nil {
			return err
		}
		done, found := d.evictNext(refused, choose)
		if !found {
			return errInUse
		}
		if !done {
			if refused++; refused > maxRefused {
				return fmt.Errorf("%w: others have the files open", errs.NoSpace)
			}
		}
	}
	return nil
}

// evictNext evicts one unit. refused is how many candidates in a row were open elsewhere. found
// is false if there is no candidate.
func (d *dir) evictNext(refused int, choose func(refused int) *unit) (done, found bool) {
	if done, found = d.evictSuperseded(); found {
		return done, true
	}
	u := choose(refused)
	if u == nil {
		return false, false
	}
	return d.evict(u), true
}

// evictSuperseded is evictNext for older versions alone.
func (d *dir) evictSuperseded() (done, found bool) {
	p := d.superseded.next()
	if p == nil {
		return false, false
	}
	n := d.detach(p, true)
	if n > 0 {
		d.store.stats.evictedFiles.Add(1)
		d.store.stats.evictedBytes.Add(n - 1)
	}
	return n > 0, true
}

// evict evicts a unit, if nobody uses it and the kernel proves that nobody
// else has the file. It reports whether space was freed.
func (d *dir) evict(u *unit) bool {
	d.gate.RLock()
	defer d.gate.RUnlock()
	p := u.part
	p.mu.Lock()
	if p.has(partDead) || u.pins.Load() > 0 || u.state.Load()&unitQueued == 0 {
		p.mu.Unlock()
		return true // somebody else was here; try the next
	}
	var changed []uint32
	var freed int64
	switch {
	case p.isReplica() && p.refs > 0: // it goes as a whole
		p.mu.Unlock()
		return false
	case p.has(partByBlock) && !p.isReplica():
		changed = []uint32{u.word}
		freed = d.evictBlock(p, u)
		if freed >= 0 && p.refs == 0 && !p.has(partDead) && p.empty() && d.evictWhole(p) < 0 {
			d.untidy.add(p) // it has no unit left in the eviction order
		}
		if p.has(partDead) { // perhaps since its file was gone, with pages in other blocks
			changed = append(p.changedBlocks(), u.word)
		}
	default:
		changed = p.changedBlocks()
		freed = d.evictWhole(p)
	}
	id := p.id
	p.mu.Unlock()
	d.store.recalls.noteEviction(id, freed < 0)
	if freed < 0 {
		return false
	}
	d.store.stats.evictedBytes.Add(freed)
	d.store.notify(id, changed)
	return true
}

// evictWhole removes a part that nobody uses: the proof, the index, the file.
// It returns the cached bytes evicted, or -1. gate and p.mu are held.
func (d *dir) evictWhole(p *part) int64 {
	f, err := d.openPart(p)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.ioError("open file to evict", err)
		return -1
	}
	if f != nil {
		if err := d.prove(f); err != nil {
			return -1
		}
	}
	if err := d.logDropPart(p); err != nil {
		if f != nil {
			d.unprove(f)
		}
		d.ioError("evict", err)
		return -1
	}
	bytes, charge := p.cachedBytes(), d.partCharge(p)
	if f != nil {
		err = d.fs.Remove(d.partName(p.id))
	}
	d.leaves.grow(leafOf(p.id), -1)
	// The name goes before the part does: whoever looks for the file waits
	// for p.mu, and only then makes a new one.
	if f == nil || err == nil {
		p.flags &^= partCreated
		d.forget(p)
		d.closeIfUnused(p) // closing ends the lease
		d.ledger.free(charge, 1)
	} else {
		d.ioError("remove evicted file", err)
		d.held.moveIn(p)
		d.forget(p)
		d.ledger.hold(charge)
		d.finishHeld(p)
	}
	d.store.stats.evictedFiles.Add(1)
	return bytes
}

// evictBlock punches a block of a large part. It returns the cached bytes evicted, or -1. gate
// and p.mu are held.
func (d *dir) evictBlock(p *part, u *unit) int64 {
	f, err := d.openPart(p)
	if err != nil {
		d.ioError("open file to evict", err)
		if errors.Is(err, fs.ErrNotExist) {
			return d.evictWhole(p)
		}
		return -1
	}
	if err := d.prove(f); err != nil {
		return -1
	}
	defer d.unprove(f)
	first, end := u.unitPages()
	if err := d.logDropPages(u, first, end); err != nil {
		d.ioError("evict", err)
		return -1
	}
	bytes, charge := u.cachedBytes(), d.charge(u)
	d.unlist(u)
	d.store.accountOf(p).add(u, -bytes)
	d.store.claims.lose(u)
	if p.has(partIndexed) { // else it is about to be adopted, and not counted yet
		d.store.cachedBytes.Add(-bytes)
	}
	if err := d.punchBlock(f, u); err != nil {
		d.ioError("punch evicted block", err)
		for page := first; page < end; page++ {
			if u.hasPage(page) {
				u.clearPage(page)
				d.spoil(u, page)
			}
		}
		d.untidy.add(p)
		return bytes
	}
	d.leaveShare(u)
	delete(p.set.blocks, u.word)
	d.ledger.free(charge, 0)
	return bytes
}

// dropUnit forgets a block that nobody uses and that has no page. Where it
// has space that is taken all the same, upkeep comes back to it. p.mu is held.
func (d *dir) dropUnit(u *unit) {
	if u.spoiledPages() == nil {
		d.forgetBlock(u)
	}
}

// forgetBlock forgets a block that takes no space any more. p.mu is held.
func (d *dir) forgetBlock(u *unit) {
	d.unlist(u)
	d.ledger.free(d.charge(u), 0)
	d.leaveShare(u)
	delete(u.part.set.blocks, u.word)
}

// detach takes a part out of the store at once: index, then held/; the file
// goes when the kernel proves that nobody has it. Handles go on reading what
// is there. It returns 1 + the cached bytes, or 0 if the part was gone or in
// use where only idle ones are wanted.
func (d *dir) detach(p *part, onlyIdle bool) int64 {
	d.gate.RLock()
	defer d.gate.RUnlock()
	p.mu.Lock()
	if p.has(partDead) || onlyIdle && p.refs > 0 {
		p.mu.Unlock()
		return 0
	}
	bytes, err := d.detachLocked(p)
	changed := p.changedBlocks()
	p.mu.Unlock()
	if err != nil {
		d.ioError("drop", err)
		return 0
	}
	d.store.notify(p.id, changed)
	return 1 + bytes
}

func (d *dir) detachLocked(p *part) (int64, error) {
	gone := false
	if p.refs > 0 && p.has(partCreated) {
		f, err := d.openPart(p) // by its name, while it has one
		switch {
		case err == nil:
			f.refs++ // kept for the handles; ended by finishHeld
		case errors.Is(err, fs.ErrNotExist):
			gone = true
		default:
			return 0, err
		}
	}
	if err := d.logDropPart(p); err != nil {
		if p.refs > 0 && p.file != nil {
			p.file.refs--
		}
		return 0, err
	}
	bytes, charge := p.cachedBytes(), d.partCharge(p)
	if !p.has(partCreated) {
		d.forget(p)
		return bytes, nil
	}
	if !gone {
		// The name goes while the part is still found: whoever looks for the
		// file waits for p.mu, and only then makes a new one.
		d.held.moveIn(p)
	}
	d.forget(p)
	if gone {
		p.flags &^= partCreated
		d.leaves.grow(leafOf(p.id), -1)
		d.ledger.free(charge, 1)
		d.store.recalls.file(p.id) // nobody can prove that no descriptor is out
		return bytes, nil
	}
	d.leaves.grow(leafOf(p.id), -1)
	d.ledger.hold(charge)
	if p.refs == 0 {
		d.finishHeld(p)
	}
	return bytes, nil
}

// finishHeld removes the file of a part that is out of the store and that no
// handle uses any more. p.mu is held.
func (d *dir) finishHeld(p *part) {
	if p.file != nil {
		p.file.refs = 0
	}
	d.closeIfUnused(p)
	if !p.has(partCreated) {
		return
	}
	h := heldFile{d.held.nameOf(p), d.partCharge(p)}
	if !d.held.remove(h) {
		d.store.recalls.file(p.id)
		d.held.add(h)
	}
	p.flags &^= partCreated
}

// ensureLog keeps space in the log for the records of what is about to be
// filled, and of evictions on a full disk.
func (d *dir) ensureLog(choose func(refused int) *unit) error {
	if d.index.Left() >= d.index.Chunk/2 {
		return nil
	}
	d.indexSpace.mu.Lock()
	defer d.indexSpace.mu.Unlock()
	if d.index.Left() >= d.index.Chunk/2 {
		return nil
	}
	if err := d.reserve(d.index.Chunk, 0, choose); err != nil {
		return err
	}
	if err := d.index.Extend(); err != nil {
		d.ledger.cancel(d.index.Chunk, 0)
		d.countError(err)
		if isNoSpace(err) {
			return errs.E(errs.NoSpace, "", "", err)
		}
		return errs.E(errs.Unavailable, "", "", err)
	}
	d.ledger.written(d.index.Chunk)
	d.indexSpace.files[index.SegmentName(d.index.Dir, d.index.Position().Segment)] += d.index.Chunk
	return nil
}

// forget takes a part out of every structure. p.mu is held. What it charged
// stays charged, and its pages stay readable to handles.
func (d *dir) forget(p *part) {
	p.flags |= partDead
	p.all(d.unlist)
	p.all(d.store.claims.lose)
	d.replicas.charge(-d.shareOf(p))
	d.store.forget(p)
}

// changedBlocks returns the blocks that have pages. p.mu is held.
func (p *part) changedBlocks() []uint32 {
	var all []uint32
	g := p.geometry()
	p.all(func(u *unit) {
		if u.count() == 0 {
			return
		}
		if p.has(partByBlock) {
			all = append(all, u.word)
			return
		}
		for i := range uint32(g.Blocks()) {
			if p.blockState(i).CachedBytes > 0 {
				all = append(all, i)
			}
		}
	})
	return all
}
