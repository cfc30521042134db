package durable

import (
	"errors"
	"slices"

	"millrace/block"
	"millrace/internal/errs"
)

// ErrFreed says that bytes are needed whose space was given back.
var ErrFreed = errs.E(errs.NoSpace, "", "",
	errors.New("a part of the file is needed again that was uploaded and then removed from the worker's disk, since the file did not fit there")).
	WithHint("raise worker.drafts_capacity above the size of the file")

// Freed is an extent of a draft that the under-store has, and the disk does not.
type Freed struct {
	block.Extent

	Receipt string
}

// Free gives back the space of e, which was written whole and is not freed yet. From now on to
// read or write any of it, or to truncate the draft within it, is ErrFreed.
func (d *Draft) Free(e block.Extent, receipt string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(); err != nil {
		return err
	}
	// A file system that cannot punch holes must be found out before anything is recorded.
	if err := d.data.PunchHole(d.size, 1); err != nil {
		return d.s.diskError(err)
	}
	if err := d.record(record{kind: recordFree, number: d.number, a: e.Offset, b: e.Length, text: []byte(receipt)}); err != nil {
		return err
	}
	d.sums = pageSums{broken: true}
	defer d.settle()
	if err := d.data.PunchHole(e.Offset, e.Length); err != nil {
		return d.s.diskError(err)
	}
	return nil
}

// freedParts are the freed extents of a draft, one by one and as a set.
type freedParts struct {
	ranges

	parts []Freed
	text  int64 // bytes of their records
}

func (f *freedParts) enter(p Freed) {
	f.add(p.Extent)
	f.parts = append(f.parts, p)
	f.text += recordFixed + int64(len(p.Receipt))
}

// splits reports whether a truncation would leave some of a freed part.
func (f *freedParts) splits(size int64) bool {
	return slices.ContainsFunc(f.parts, func(p Freed) bool { return p.Offset < size && size < p.End() })
}

func (f *freedParts) truncate(size int64) {
	old := f.parts
	*f = freedParts{}
	for _, p := range old {
		if p.End() <= size {
			f.enter(p)
		}
	}
}
