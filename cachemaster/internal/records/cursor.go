package records

import (
	"bytes"
	"encoding/binary"

	"github.com/zeebo/xxh3"
	"go.etcd.io/bbolt"
)

// link stands for a key; 0 for none.
type link uint16

func linkTo(key []byte) link {
	if key == nil {
		return 0
	}
	return link(xxh3.Hash(key)) | 1
}

// trailerBytes follow a value: its checksum, and the link to the previous key.
const trailerBytes = 4 + 2

// record is a checked one. Behind the last one of a table, key is nil.
type record struct {
	key, value []byte
	previous   link // for the first record without a checksum too
}

func (r record) hash() uint64 { return xxh3.HashSeed(r.value, xxh3.Hash(r.key)) }

func (r record) checksum() uint32 { return uint32(r.hash()) }

func (r record) withTrailer() []byte {
	b := append(make([]byte, 0, len(r.value)+trailerBytes), r.value...)
	return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(b, r.checksum()), uint16(r.previous))
}

// Cursor reads a table in the order of its keys. The table must not change meanwhile. A nil key is
// its end, or an error: see Table.Err.
type Cursor struct {
	table *Table
	bolt  *bbolt.Cursor // nil without a bucket
	at    record
}

// Seek returns the first record whose key is not below one.
func (c *Cursor) Seek(key []byte) (_, value []byte) {
	return c.move(func() error { return c.seek(key) })
}

// Next returns the record after the last one returned.
func (c *Cursor) Next() (key, value []byte) { return c.move(c.next) }

func (c *Cursor) move(step func() error) (key, value []byte) {
	if c.bolt == nil || !c.table.do(step) {
		return nil, nil
	}
	return c.at.key, c.at.value
}

func (c *Cursor) seek(key []byte) error {
	if err := c.take(c.bolt.Seek(key)); err != nil || !c.table.summary.covers(key) || len(key) > 0 && bytes.Equal(c.at.key, key) {
		return err
	}
	// The key is absent only if it lies between two records that are linked.
	previous := c.previous()
	if linkTo(previous) != c.at.previous || previous != nil && bytes.Compare(previous, key) >= 0 || c.at.key != nil && bytes.Compare(c.at.key, key) < 0 {
		return c.table.damaged("a record is missing or out of order")
	}
	return nil
}

// previous returns the key before the cursor, which stays where it is.
func (c *Cursor) previous() (key []byte) {
	// bbolt takes a page that its transaction has emptied for the table's beginning.
	emptied := c.table.tx.Writable()
	if emptied {
		if first, _ := c.table.bucket.Cursor().First(); bytes.Equal(first, c.at.key) {
			return nil
		}
	}
	if c.at.key == nil {
		key, _ = c.bolt.Last()
		return key
	}
	for key, _ = c.bolt.Prev(); key == nil && emptied; {
		key, _ = c.bolt.Prev()
	}
	if key != nil {
		c.bolt.Next()
	}
	return key
}

func (c *Cursor) next() error {
	last := c.at.key
	if last == nil {
		return nil
	}
	if err := c.take(c.bolt.Next()); err != nil {
		return err
	}
	if c.table.summary.covers(last) && c.at.previous != linkTo(last) {
		return c.table.damaged("a record is missing or out of order")
	}
	return nil
}

// take checks what bbolt has returned, and makes it the cursor's record.
func (c *Cursor) take(key, stored []byte) error {
	c.at = record{key: key, value: stored, previous: c.table.summary.last}
	if key == nil || !c.table.summary.covers(key) {
		return nil
	}
	if n := len(stored) - trailerBytes; n >= 0 {
		c.at.value, c.at.previous = stored[:n:n], link(binary.BigEndian.Uint16(stored[n+4:]))
		if binary.BigEndian.Uint32(stored[n:]) == c.at.checksum() {
			return nil
		}
	}
	return c.table.damaged("a record does not match its checksum")
}
