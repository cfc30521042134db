package writebuf

import (
	"slices"

	"millrace/internal/fairshare"
)

const (
	// A journal wants a savepoint from saveAt bytes on, and is full at fullAt.
	saveAt, fullAt = 16 << 20, 64 << 20
	// unit is what memory is counted in. A change takes at least one.
	unit = 4 << 10
)

// Budget is the memory that journals share. It is safe for concurrent use.
type Budget struct{ units *fairshare.Slots }

// NewBudget returns one of so many bytes.
func NewBudget(bytes int64) Budget { return Budget{fairshare.New(int(max(bytes/unit, 1)))} }

// Change is a write, or a truncation to Offset.
type Change struct {
	Number   uint64
	Truncate bool
	Offset   int64
	Data     []byte

	pool  *Pool // of Data; may be nil
	units int   // that it has of the budget. With none, its pool still counts it
}

// Journal keeps the changes that a worker has taken until they are saved. It is not safe for concurrent use.
type Journal struct {
	budget  Budget
	user    string
	changes []Change
	units   int
}

// NewJournal returns an empty one. The caller drops all changes in the end.
func (b Budget) NewJournal(user string) Journal { return Journal{budget: b, user: user} }

// Add takes the change that follows the last one, and owns its data from now on. That is from a pool, unless this is nil.
func (j *Journal) Add(c Change, from *Pool) {
	if c.pool = from; from != nil && len(c.Data) <= Min/2 {
		whole := c.Data
		c.Data, c.pool = slices.Clone(whole), nil
		from.Put(j.user, whole)
	}
	if units := max(cap(c.Data)-1, 0)/unit + 1; j.budget.units.TryAcquireN(j.user, units) {
		if c.units = units; c.pool != nil {
			c.pool.budget.ReleaseN(j.user, slotsFor(cap(c.Data)))
		}
	}
	j.changes, j.units = append(j.changes, c), j.units+c.units
}

// Drop frees the changes up to a number.
func (j *Journal) Drop(through uint64) {
	for len(j.changes) > 0 && j.changes[0].Number <= through {
		c := j.changes[0]
		j.changes[0], j.changes, j.units = Change{}, j.changes[1:], j.units-c.units
		switch j.budget.units.ReleaseN(j.user, c.units); {
		case c.pool == nil:
		case c.units == 0:
			c.pool.Put(j.user, c.Data)
		default:
			c.pool.recycle(c.Data)
		}
	}
}

// After returns the first change behind a number.
func (j *Journal) After(number uint64) (_ Change, ok bool) {
	if j.IsEmpty() || number >= j.changes[len(j.changes)-1].Number {
		return Change{}, false
	}
	first := j.changes[0].Number
	return j.changes[max(number+1, first)-first], true
}

// IsEmpty reports whether it has no change.
func (j *Journal) IsEmpty() bool { return len(j.changes) == 0 }

// WantsSave reports whether a savepoint is due.
func (j *Journal) WantsSave() bool { return j.units >= saveAt/unit }

// IsFull reports whether the next write has to wait for a savepoint.
func (j *Journal) IsFull() bool {
	return j.units >= fullAt/unit || !j.IsEmpty() && j.changes[len(j.changes)-1].units == 0
}

// Changes returns all, in their order. The journal still owns them.
func (j *Journal) Changes() []Change { return j.changes }
