package records

import (
	"bytes"
	"iter"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
)

// Table is one table in one transaction. It keeps its first error. What it returns must not be
// changed, and lasts as long as the transaction. The zero value reads as empty. It is not safe for concurrent use.
type Table struct {
	tx      *bbolt.Tx
	name    string
	bucket  *bbolt.Bucket // nil before the first record
	point   *bbolt.Cursor // for one key at a time, which saves allocations
	summary summary
	changed bool
	err     error
}

// Open returns a table to read. One that does not exist is empty.
func Open(tx *bbolt.Tx, name string) *Table {
	t := &Table{tx: tx, name: name}
	t.do(t.open)
	return t
}

func (t *Table) open() error {
	var stored []byte
	if summaries := t.tx.Bucket([]byte(Summaries)); summaries != nil {
		stored = summaries.Get([]byte(t.name))
	}
	ok := true
	if t.bucket = t.tx.Bucket([]byte(t.name)); stored != nil {
		t.summary, ok = decodeSummary(t.name, stored)
		ok = ok && t.bucket != nil && t.bucket.Sequence() == t.summary.sequence
	} else if t.bucket != nil {
		first, _ := t.bucket.Cursor().First()
		ok = first == nil && t.bucket.Sequence() == 0
	}
	if !ok {
		return t.damaged("it does not match its summary")
	}
	return nil
}

// Change opens a table for changes, and returns its first error. A Table of the same name that was opened
// earlier is void afterwards.
func Change(tx *bbolt.Tx, name string, change func(*Table)) error {
	t := Open(tx, name)
	if change(t); t.changed {
		t.do(t.saveSummary)
	}
	return t.err
}

func (t *Table) saveSummary() error {
	summaries, err := t.tx.CreateBucketIfNotExists([]byte(Summaries))
	if err != nil {
		return err
	}
	return summaries.Put([]byte(t.name), t.summary.encode(t.name))
}

// Err returns the first error. All that the table has said is void then.
func (t *Table) Err() error { return t.err }

// do takes a step unless there was an error, and reports whether there is none.
func (t *Table) do(step func() error) bool {
	if t.err == nil {
		t.err = damage.Guard(t.tx.DB().Path(), step)
	}
	return t.err == nil
}

// damaged names no key, which may be a user's path.
func (t *Table) damaged(what string) error {
	return damage.Errorf(t.tx.DB().Path(), "table %q: %s", t.name, what)
}

// Cursor returns a cursor, which begins with Seek.
func (t *Table) Cursor() Cursor {
	if t.bucket == nil {
		return Cursor{table: t}
	}
	return Cursor{table: t, bolt: t.bucket.Cursor()}
}

// pointCursor is Cursor for a use that ends before the next one.
func (t *Table) pointCursor() Cursor {
	if t.point == nil && t.bucket != nil {
		t.point = t.bucket.Cursor()
	}
	return Cursor{table: t, bolt: t.point}
}

// Get returns the value of a key; nil if there is none.
func (t *Table) Get(key []byte) []byte {
	c := t.pointCursor()
	if found, value := c.Seek(key); bytes.Equal(found, key) {
		return value
	}
	return nil
}

// First returns the record with the lowest key; nil if there is none.
func (t *Table) First() (key, value []byte) {
	c := t.Cursor()
	return c.Seek(nil)
}

// Scan yields the records whose keys begin with a prefix.
func (t *Table) Scan(prefix []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		c := t.Cursor()
		for key, value := c.Seek(prefix); key != nil && bytes.HasPrefix(key, prefix) && yield(key, value); {
			key, value = c.Next()
		}
	}
}

// Sequence returns a number that the table keeps beside its records.
func (t *Table) Sequence() uint64 { return t.summary.sequence }

// SetSequence changes that number.
func (t *Table) SetSequence(n uint64) {
	t.write(func() error {
		t.summary.sequence = n
		return t.bucket.SetSequence(n)
	})
}

// Pack has the changes fill their pages, which suits keys that mostly rise.
func (t *Table) Pack() {
	t.write(func() error {
		t.bucket.FillPercent = 0.9
		return nil
	})
}

// write is do for a change. It makes the bucket.
func (t *Table) write(step func() error) {
	t.changed = true
	t.do(func() (err error) {
		if t.bucket == nil {
			if t.bucket, err = t.tx.CreateBucket([]byte(t.name)); err != nil {
				return err
			}
		}
		return step()
	})
}

// Put sets the value of a key. The value must not change before the transaction ends.
func (t *Table) Put(key, value []byte) {
	t.write(func() error {
		c := t.pointCursor()
		if err := c.seek(key); err != nil {
			return err
		}
		r := record{key: key, value: value, previous: c.at.previous}
		t.summary.digest += r.hash()
		if bytes.Equal(c.at.key, key) {
			t.summary.digest -= c.at.hash()
		} else if err := t.relink(key, c.at, linkTo(key)); err != nil {
			return err
		}
		return t.store(r)
	})
}

// Delete removes a key, if it is there.
func (t *Table) Delete(key []byte) {
	if t.bucket == nil {
		return
	}
	t.write(func() error {
		c := t.pointCursor()
		if err := c.seek(key); err != nil || c.at.key == nil || !bytes.Equal(c.at.key, key) {
			return err
		}
		gone := c.at
		t.summary.digest -= gone.hash()
		if err := c.next(); err != nil {
			return err
		}
		if err := t.relink(key, c.at, gone.previous); err != nil {
			return err
		}
		return t.bucket.Delete(key)
	})
}

// relink gives another link to the record that follows a key which comes or goes.
func (t *Table) relink(key []byte, next record, previous link) error {
	switch {
	case !t.summary.covers(key):
	case next.key == nil || !t.summary.covers(next.key):
		t.summary.last = previous
	default:
		next.previous = previous
		return t.store(next)
	}
	return nil
}

func (t *Table) store(r record) error {
	if t.summary.covers(r.key) {
		return t.bucket.Put(r.key, r.withTrailer())
	}
	if r.value == nil {
		r.value = []byte{} // or Get would take it for none
	}
	return t.bucket.Put(r.key, r.value)
}
