package tree

import (
	"bytes"
	"cmp"
	"iter"
	"strings"

	"github.com/tidwall/btree"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
)

// Bucket is the name of the tables' bucket.
const Bucket = "tree"

// An Overlay is full at so many keys or bytes, and overfull at a multiple of them.
const (
	fullKeys  = 8192
	fullBytes = 8 << 20
	overfull  = 4
)

// Overlay holds the changes that are not in the file yet. The zero value is empty. Reading
// transactions may share it; one that changes it needs it alone.
type Overlay struct {
	rows  btree.Map[string, []byte] // nil: deleted
	bytes int
}

// Empty reports whether the file has all changes.
func (o *Overlay) Empty() bool { return o.rows.Len() == 0 }

// Full reports whether it is time to write the changes.
func (o *Overlay) Full() bool { return o.rows.Len() >= fullKeys || o.bytes >= fullBytes }

// Overfull reports whether further changes should wait until earlier ones are written.
func (o *Overlay) Overfull() bool {
	return o.rows.Len() >= overfull*fullKeys || o.bytes >= overfull*fullBytes
}

// Copy returns the changes so far, which may be stored while o changes. It needs o alone, and
// takes constant time.
func (o *Overlay) Copy() *Overlay { return &Overlay{rows: *o.rows.Copy(), bytes: o.bytes} }

// Forget drops the rows that have not changed since a copy, which the file has now.
func (o *Overlay) Forget(stored *Overlay) {
	stored.rows.Scan(func(key string, value []byte) bool {
		if now, _ := o.rows.Get(key); (now == nil) == (value == nil) && bytes.Equal(now, value) {
			o.rows.Delete(key)
		}
		return true
	})
	o.bytes -= stored.bytes
}

// Store writes the changes. After the commit the caller empties the overlay, or calls Forget.
func (o *Overlay) Store(tx *bbolt.Tx) error {
	if o.Empty() {
		return nil
	}
	return records.Change(tx, Bucket, func(file *records.Table) {
		file.Pack()
		o.rows.Scan(func(key string, value []byte) bool {
			if value == nil {
				file.Delete([]byte(key))
			} else {
				file.Put([]byte(key), value)
			}
			return true
		})
	})
}

// Tx is the tables as the file and an overlay have them together. It lasts as long as the file's
// transaction, and is not safe for concurrent use.
type Tx struct {
	// Grants may be nil. No unverified link is followed then.
	Grants Grants

	overlay *Overlay
	file    *records.Table
	undo    []undoRow
	err     error

	countFrom uint64
	changedNs int64 // the time that a segment gets when its extents change
}

// undoRow is what the overlay had before a change.
type undoRow struct {
	key   string
	value []byte
	had   bool
}

// Begin returns the tables. file may be a transaction that only reads.
func (o *Overlay) Begin(file *bbolt.Tx) *Tx {
	return &Tx{overlay: o, file: records.Open(file, Bucket)}
}

// Err returns the first damage that the transaction has met. All that it said is void then.
func (t *Tx) Err() error { return cmp.Or(t.file.Err(), t.err) }

// get returns nil for a missing key. The value must not be changed or kept.
func (t *Tx) get(key string) []byte {
	if value, ok := t.overlay.rows.Get(key); ok {
		return value
	}
	return t.file.Get([]byte(key))
}

func (t *Tx) put(key string, value []byte) {
	if value == nil {
		value = []byte{}
	}
	t.set(key, value)
}

func (t *Tx) delete(key string) { t.set(key, nil) }

func (t *Tx) set(key string, value []byte) {
	old, had := t.overlay.rows.Set(key, value)
	t.overlay.bytes += len(key) + len(value)
	t.undo = append(t.undo, undoRow{key, old, had})
}

// atomically takes back what change has done if it fails.
func (t *Tx) atomically(change func() error) error {
	t.undo = t.undo[:0]
	err := change()
	for i := len(t.undo) - 1; i >= 0 && err != nil; i-- {
		if u := t.undo[i]; u.had {
			t.overlay.rows.Set(u.key, u.value)
		} else {
			t.overlay.rows.Delete(u.key)
		}
	}
	return err
}

// scan yields in order the rows whose keys are prefix and a rest that is not below from. It
// yields that rest. The tables must not be changed meanwhile.
func (t *Tx) scan(prefix, from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		file := t.file.Cursor()
		fileKey, fileValue := file.Seek([]byte(prefix + from))
		memory := t.overlay.rows.Iter()
		for inMemory := memory.Seek(prefix + from); inMemory || fileKey != nil; {
			key, value := string(fileKey), fileValue
			if inMemory && (fileKey == nil || memory.Key() <= key) {
				key, value = memory.Key(), memory.Value()
				inMemory = memory.Next()
			}
			if fileKey != nil && key == string(fileKey) {
				fileKey, fileValue = file.Next()
			}
			rest, ok := strings.CutPrefix(key, prefix)
			if !ok || value != nil && !yield(rest, value) {
				return
			}
		}
	}
}

// rests returns what scan yields of up to limit keys.
func (t *Tx) rests(prefix string, limit int) (all []string) {
	for rest := range t.scan(prefix, "") {
		if all = append(all, rest); len(all) == limit {
			break
		}
	}
	return all
}
