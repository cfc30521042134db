package opendir

import (
	"cmp"
	"context"
	"fmt"

	"millrace/internal/errs"
)

// A listing cannot be resumed, since it may have no order. Another one would have other positions, and `rm -r`
// would skip names. So the successor gets the rest of it.

// maxCarried bounds the entries of one open directory in a handover.
const maxCarried = 4 << 20

// bareEntry is an entry that gets no node.
type bareEntry struct {
	Name string
	Ino  uint64
	Mode uint32
}

func (d *stream) describe(l Listed) bareEntry {
	if l.bare != nil {
		return *l.bare
	}
	e := d.dir.Describe(l)
	return bareEntry{e.Name, e.Ino, e.Mode}
}

// PrepareHandover reads the listings that have begun to their ends.
func (t *Table) PrepareHandover(ctx context.Context) (err error) {
	for _, d := range t.streams.All() {
		for more := true; more && err == nil; {
			more, err = d.readAhead(ctx)
		}
	}
	return err
}

func (d *stream) readAhead(ctx context.Context) (more bool, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.chunks == nil {
		return false, nil
	}
	if len(d.window) > maxCarried {
		return false, errs.E(errs.Busy, "list", d.dir.Path(), fmt.Errorf("a program is reading more than %d entries", maxCarried))
	}
	select {
	case <-ctx.Done():
		return false, errs.Wrap(ctx.Err(), "list", d.dir.Path())
	case c := <-d.chunks:
		for _, l := range d.fresh(c) {
			d.window = append(d.window, Listed{bare: new(d.describe(l))})
		}
		if d.ended, d.failed = c.end || c.err != nil, c.err; d.ended {
			d.halt()
		}
		return true, nil
	}
}

// Saved is an open directory in a handover.
type Saved struct {
	Handle, Node, Base uint64
	Ended, Anew        bool
	Failed             errs.Flat
	Ahead              int
	Window             []bareEntry
	Given              []uint64
	Resumes            bool
}

// Save returns all, after PrepareHandover.
func (t *Table) Save() (all []Saved) {
	for id, d := range t.streams.ByID() {
		s := Saved{Handle: id, Node: d.dir.Node(), Base: d.base, Ended: d.ended, Anew: d.anew, Ahead: d.ahead, Failed: errs.Flatten(d.failed)}
		s.Given, s.Resumes = d.names, d.resumes
		for _, l := range d.window {
			s.Window = append(s.Window, d.describe(l))
		}
		all = append(all, s)
	}
	return all
}

// Restore opens a directory again. dir is nil if the kernel has forgotten it, so that only its release is to come.
func (t *Table) Restore(s Saved, dir Dir) {
	d := &stream{dir: cmp.Or[Dir](dir, forgotten{}), req: t.req, ahead: s.Ahead, base: s.Base, ended: s.Ended, anew: s.Anew, failed: s.Failed.Err()}
	for i := range s.Window {
		d.window = append(d.window, Listed{bare: &s.Window[i]})
	}
	d.names, d.resumes = s.Given, s.Resumes
	t.streams.Put(s.Handle, d)
	t.record(s.Handle, d)
}

// forgotten keeps a handle from being given out again.
type forgotten struct{ Dir }

func (forgotten) Node() uint64 { return 0 }
