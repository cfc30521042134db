package opendir

import (
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"millrace/internal/errs"
	"millrace/internal/ledger"
)

// After a crash, an error or a seek backwards, a directory is listed anew, without the names that its reader has had. Their hashes are kept
// for that, since the new listing may have other positions.

var errPositionLost error = errs.Errorf(errs.Unknown, "the listing was interrupted, and the position in it is lost").WithHint("list the directory again")

// pageRecord has the hashes of one answer. An open directory has at least one, which may be empty.
type pageRecord struct {
	Handle, Node uint64
	From         int
	Names        []uint64
}

// given is what a stream has answered with. The stream's lock guards it.
type given struct {
	names    []uint64 // by position, up to maxCarried
	recorded int      // how many of them the pages have
	pages    []ledger.Slot

	resumes bool            // the next read begins such a listing
	skipped map[uint64]bool // by the current one
}

func (g *given) note(pos uint64, name string) {
	i, hash := int(pos-firstListed), xxhash.Sum64String(name)
	if i < len(g.names) && g.names[i] != hash {
		g.names, g.recorded = g.names[:i], 0
	}
	if i == len(g.names) && i < maxCarried {
		g.names = append(g.names, hash)
	}
}

// record comes before an answer.
func (t *Table) record(handle uint64, d *stream) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.closed, len(d.pages) > 0 && d.recorded == len(d.names):
		return
	case len(d.pages) > 0 && d.recorded == 0:
		t.erasePages(d, 1)
	default:
		d.pages = append(d.pages, 0)
	}
	ledger.Put(t.Ledger, &d.pages[len(d.pages)-1], pageRecord{handle, d.dir.Node(), d.recorded, d.names[d.recorded:]})
	d.recorded = len(d.names)
}

// erasePages begins with the last, so that a crash leaves no gap.
func (t *Table) erasePages(d *stream, keep int) {
	for ; len(d.pages) > keep; d.pages = d.pages[:len(d.pages)-1] {
		t.Ledger.Erase(&d.pages[len(d.pages)-1])
	}
}

// resume begins a listing at a position.
func (d *stream) resume(pos uint64) error {
	if pos-firstListed > uint64(len(d.names)) {
		return errPositionLost
	}
	d.rewind()
	d.base, d.resumes, d.skipped = pos, false, make(map[uint64]bool)
	for _, hash := range d.names[:pos-firstListed] {
		d.skipped[hash] = true
	}
	d.start()
	return nil
}

// fresh returns the entries of a chunk that the reader has not had.
func (d *stream) fresh(c chunk) []Listed {
	if len(d.skipped) == 0 {
		return c.entries
	}
	return slices.DeleteFunc(c.entries, func(l Listed) bool { return d.skipped[xxhash.Sum64String(d.describe(l).Name)] })
}

// Recover returns the open directories of a process that has crashed.
func Recover(old *ledger.Ledger) []Saved {
	all := make(map[uint64]Saved)
	for _, p := range slices.SortedFunc(ledger.All[pageRecord](old), func(a, b pageRecord) int { return a.From - b.From }) {
		all[p.Handle] = Saved{Handle: p.Handle, Node: p.Node, Base: firstListed, Ahead: 1, Resumes: true, Given: append(all[p.Handle].Given, p.Names...)}
	}
	return slices.Collect(maps.Values(all))
}

// Skip gives out no handle up to floor.
func (t *Table) Skip(floor uint64) { t.streams.Skip(floor) }
