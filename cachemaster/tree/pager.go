package tree

import (
	"iter"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/internal/records"
)

// pageRows bounds the rows that a Pager yields in one transaction.
const pageRows = 256

// Pager reads many rows in short transactions, since no tree changes during one. Its iterators end
// a page only between two rows: what is read for one row is of one moment, until the next
// iterator or Pause. It takes the tables as they come, and Verify reports their damage.
//
// A page stays open between calls, so the owner calls Pause before it blocks, and at the end. A
// Pager is not safe for concurrent use.
type Pager struct {
	read    func(func(*Tx) error) error
	between func() error
	size    int

	tx       *Tx
	end      func()
	segments map[uint64]*api.TreeSegment
	spent    int
	page     int // counts those that have ended
	err      error
}

// NewPager returns a pager that gets each page from read, and calls between after it.
func NewPager(read func(func(*Tx) error) error, between func() error) *Pager {
	return &Pager{read: read, between: between, size: pageRows, segments: make(map[uint64]*api.TreeSegment)}
}

// Tx returns the present page, or begins one. After an error the tables are empty.
func (p *Pager) Tx() *Tx {
	if p.tx == nil && p.err == nil {
		var next func() (*Tx, bool)
		next, p.end = iter.Pull(func(yield func(*Tx) bool) {
			p.err = p.read(func(t *Tx) error {
				yield(t)
				t.err = nil
				return nil
			})
		})
		p.tx, _ = next()
	}
	if p.tx == nil {
		return &Tx{overlay: new(Overlay), file: new(records.Table)}
	}
	return p.tx
}

// Pause ends the page. It returns the first error of read or between, which ends all iterators.
func (p *Pager) Pause() error {
	if p.tx != nil {
		p.end()
		p.tx, p.spent = nil, 0
		p.page++
		clear(p.segments)
	}
	if p.err == nil {
		p.err = p.between()
	}
	return p.err
}

// spend counts a row.
func (p *Pager) spend() {
	if p.spent++; p.spent >= p.size {
		_ = p.Pause() // the last one returns it again
	}
}

// Segment is Tx.Segment for a record that is not changed.
func (p *Pager) Segment(id uint64) *api.TreeSegment {
	s, known := p.segments[id]
	if !known {
		s = p.Tx().Segment(id)
		p.segments[id] = s
	}
	return s
}

// rows is Tx.scan over many pages. Each value is of the present page.
func (p *Pager) rows(prefix string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for from, more := "", true; more; {
			page := p.page
			more = false
			for rest, value := range p.Tx().scan(prefix, from) {
				if !yield(rest, value) {
					return
				}
				if p.spend(); p.page != page {
					from, more = rest+"\x00", true
					break
				}
			}
		}
	}
}

// owners yields each number with which keys of a table begin, once.
func (p *Pager) owners(table byte) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		var last uint64
		for rest := range p.rows(key(table)) {
			if id := number(rest); id != last && !yield(id) {
				return
			}
			last = number(rest)
		}
	}
}

// Inodes yields the numbers of some inodes and of all below them, each once; for nil, of the whole
// table. A walk may miss what is renamed meanwhile, and remembers directories and hard links.
func (p *Pager) Inodes(tops []uint64) iter.Seq[uint64] {
	if tops == nil {
		return p.owners(inodes)
	}
	return func(yield func(uint64) bool) {
		seen := make(map[uint64]bool)
		for pending := slices.Clone(tops); len(pending) > 0; {
			dir := pending[len(pending)-1]
			if pending, seen[dir] = pending[:len(pending)-1], true; !yield(dir) {
				return
			}
			p.spend()
			for _, value := range p.rows(key(entries, dir)) {
				switch n, _ := p.Tx().Inode(number(value)); {
				case !n.Exists() || seen[n.ID]:
				case n.IsDir():
					pending, seen[n.ID] = append(pending, n.ID), true
				case !yield(n.ID):
					return
				case n.GetLinks() > 1:
					seen[n.ID] = true
				}
			}
		}
	}
}

// Spans yields the valid extents of a content, in order, and no byte twice.
func (p *Pager) Spans(content uint64) iter.Seq[block.Span] {
	return func(yield func(block.Span) bool) {
		var end int64
		for _, value := range p.rows(key(extents, content)) {
			span := wire.ToSpan(decode[api.TreeExtent](p.Tx(), value))
			if !span.Valid() || span.End() <= end {
				continue
			}
			if !yield(span.Cut(block.Extent{Offset: end, Length: span.End() - end})) {
				return
			}
			end = span.End()
		}
	}
}

// Paths is Tx.Paths for up to limit names, without those that do not lead to a root.
func (p *Pager) Paths(n Inode, limit int) (paths []string) {
	add := func(dir uint64, name string) {
		if t := p.Tx(); t.rooted(dir) {
			paths = append(paths, t.Path(dir, name))
		}
	}
	if n.GetParent() == 0 {
		return []string{""}
	}
	add(n.GetParent(), string(n.GetName()))
	if limit > 1 {
		for _, rest := range p.Tx().rests(key(links, n.ID), limit-1) {
			add(splitNumber(rest))
		}
	}
	return paths
}

// rooted reports whether following the names of a directory upward ends at a root.
func (t *Tx) rooted(dir uint64) bool {
	for seen := make(map[uint64]bool); !seen[dir]; {
		n, _ := t.Inode(dir)
		if n.GetParent() == 0 {
			return n.Exists()
		}
		seen[dir], dir = true, n.GetParent()
	}
	return false
}

// splitNumber returns the number with which the rest of a key begins, and what follows it.
func splitNumber(rest string) (uint64, string) {
	return number(rest), rest[min(numberSize, len(rest)):]
}
