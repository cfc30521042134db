package records

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
)

// Prepare readies a new file for CheckRoot.
func Prepare(tx *bbolt.Tx) error {
	_, err := tx.CreateBucketIfNotExists([]byte(Summaries))
	return err
}

// CheckRoot finds the one damage that Open cannot: to the list of buckets, which hides a table together
// with the summaries, as if the file were new.
func CheckRoot(tx *bbolt.Tx) error {
	return damage.Guard(tx.DB().Path(), func() error {
		if tx.Bucket([]byte(Summaries)) == nil {
			return damage.Errorf(tx.DB().Path(), "its summaries are missing")
		}
		return nil
	})
}

// Names returns those of all tables, in order. A table that has lost its bucket is among them.
func Names(tx *bbolt.Tx) (names []string, err error) {
	note := func(name, _ []byte) error {
		if len(name) > bbolt.MaxKeySize {
			return damage.Errorf(tx.DB().Path(), "the name of a table is too long")
		}
		names = append(names, string(name))
		return nil
	}
	err = damage.Guard(tx.DB().Path(), func() (err error) {
		if summaries := tx.Bucket([]byte(Summaries)); summaries != nil {
			err = summaries.ForEach(note)
		}
		return cmp.Or(err, tx.Cursor().Bucket().ForEach(note))
	})
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == Summaries }), err
}

// eachTable calls visit with the name of each table, until one fails.
func eachTable(tx *bbolt.Tx, visit func(name string) error) error {
	names, err := Names(tx)
	for i := 0; i < len(names) && err == nil; i++ {
		err = visit(names[i])
	}
	return err
}

// Digest returns a hash of all tables, without reading their records.
func Digest(tx *bbolt.Tx) (digest uint64, err error) {
	err = eachTable(tx, func(name string) error {
		t := Open(tx, name)
		if s := (summary{digest: t.summary.digest, sequence: t.summary.sequence}); s.digest|s.sequence != 0 {
			digest += xxh3.Hash(s.encode(name))
		}
		return t.err
	})
	return digest, err
}

// Verify reads all records of all tables, and compares them with the digests. It ends with an error
// of canceled, which may be nil.
func Verify(tx *bbolt.Tx, canceled func() error) error {
	return eachTable(tx, func(name string) error { return Open(tx, name).Verify(canceled) })
}

// Verify is the function of that name for one table.
func (t *Table) Verify(canceled func() error) error {
	if digest := t.sum(canceled); t.err == nil && digest != t.summary.digest {
		t.err = t.damaged("its records do not match their digest")
	}
	return t.err
}

// sum returns the digest of the records that are there.
func (t *Table) sum(canceled func() error) (digest uint64) {
	t.do(func() (err error) {
		if t.bucket == nil {
			return nil
		}
		c := t.Cursor()
		for err = c.seek(nil); err == nil && c.at.key != nil; {
			digest += c.at.hash()
			if err = c.next(); err == nil && canceled != nil {
				err = canceled()
			}
		}
		return err
	})
	return digest
}

// Adopt makes the summaries of a file that an earlier release has written last. It takes the records as they are.
func Adopt(tx *bbolt.Tx) error {
	return damage.Guard(tx.DB().Path(), func() error {
		if tx.Bucket([]byte(Summaries)) != nil {
			if err := tx.DeleteBucket([]byte(Summaries)); err != nil {
				return err
			}
		}
		return eachTable(tx, func(name string) error {
			t := &Table{tx: tx, name: name, bucket: tx.Bucket([]byte(name))}
			t.summary = summary{digest: t.sum(nil), sequence: t.bucket.Sequence()}
			t.do(t.saveSummary)
			return t.err
		})
	})
}

// Unchecked returns the tables in which records may lack checksums.
func Unchecked(tx *bbolt.Tx) (names []string, err error) {
	err = eachTable(tx, func(name string) error {
		t := Open(tx, name)
		if !t.summary.all {
			names = append(names, name)
		}
		return t.err
	})
	return names, err
}

// AddChecksums gives them to up to limit records that have none, and returns to how many. When it
// reaches the table's end, all later records get one too.
func (t *Table) AddChecksums(limit int) (added int) {
	t.Pack()
	t.write(func() error {
		var batch []record
		c := t.Cursor()
		err := c.seek(append(slices.Clip(t.summary.upTo), 0))
		for ; err == nil && !t.summary.all && c.at.key != nil && len(batch) < limit; err = c.next() {
			batch = append(batch, c.at)
		}
		if err != nil || t.summary.all {
			return err
		}
		for _, r := range batch {
			r.previous, t.summary.last, t.summary.upTo = t.summary.last, linkTo(r.key), bytes.Clone(r.key)
			if err := t.store(r); err != nil {
				return err
			}
		}
		if added = len(batch); c.at.key == nil {
			t.summary.all, t.summary.upTo = true, nil
		}
		return nil
	})
	return added
}
