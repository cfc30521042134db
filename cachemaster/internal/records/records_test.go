package records_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

type model map[string]string

func open(t *testing.T, path string) *bbolt.DB {
	t.Helper()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true, PageSize: 1024, OpenFile: damage.Opener{}.OpenFile})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, db.Close()) })
	return db
}

func change(t *testing.T, db *bbolt.DB, do func(*records.Table)) {
	t.Helper()
	must.OK(t, db.Update(func(tx *bbolt.Tx) error { return records.Change(tx, t.Name(), do) }))
}

// filled returns a file with the records of a model, which have checksums or not.
func filled(t *testing.T, m model, checksums bool) *bbolt.DB {
	t.Helper()
	db := open(t, filepath.Join(t.TempDir(), "db"))
	change(t, db, func(table *records.Table) {
		for key, value := range m {
			table.Put([]byte(key), []byte(value))
		}
		if checksums {
			table.AddChecksums(len(m) + 1)
		}
	})
	return db
}

func digestOf(t *testing.T, db *bbolt.DB) (digest uint64) {
	t.Helper()
	must.OK(t, db.View(func(tx *bbolt.Tx) (err error) {
		digest, err = records.Digest(tx)
		return errors.Join(err, records.Verify(tx, nil), damage.CheckPages(tx, nil))
	}))
	return digest
}

func keyOf(i int) string { return fmt.Sprintf("key-%03d", i) }

// differs says what a table answers wrongly without an error, for the keys below n and in a scan.
func (m model) differs(open func() *records.Table, n int) error {
	for i := range n {
		table := open()
		got := table.Get([]byte(keyOf(i)))
		if want, ok := m[keyOf(i)]; table.Err() == nil && (string(got) != want || (got != nil) != ok) {
			return fmt.Errorf("%s is %q, not %q", keyOf(i), got, want)
		}
	}
	table, got := open(), model{}
	for key, value := range table.Scan(nil) {
		got[string(key)] = string(value)
	}
	if table.Err() == nil && !maps.Equal(got, m) {
		return fmt.Errorf("a scan has %d records that are not the %d", len(got), len(m))
	}
	return nil
}

// step makes a random change to a table and the model.
func (m model) step(rng *rand.Rand, table *records.Table, keys int) {
	switch at := rng.IntN(keys); rng.IntN(40) {
	case 0: // which empties pages, or all
		for i := range rng.IntN(2 * keys) {
			table.Delete([]byte(keyOf((at + i) % keys)))
			delete(m, keyOf((at+i)%keys))
		}
	case 1:
		table.AddChecksums(rng.IntN(10))
	case 2, 3, 4, 5:
		table.Delete([]byte(keyOf(at)))
		delete(m, keyOf(at))
	default:
		m[keyOf(at)] = strings.Repeat("v", rng.IntN(3)*rng.IntN(800))
		table.Put([]byte(keyOf(at)), []byte(m[keyOf(at)]))
	}
}

// Before, during and after the migration a table is a map, no check raises a false alarm, and the
// digest depends on the content alone.
func TestModel(t *testing.T) {
	t.Parallel()
	const keys = 120
	rng := testmode.Rand(t)
	for range testmode.Bulk(t, 10, 200) {
		path, m := filepath.Join(t.TempDir(), "db"), model{}
		db := open(t, path)
		for range 30 {
			change(t, db, func(table *records.Table) {
				for range rng.IntN(60) {
					m.step(rng, table, keys)
				}
				must.OK(t, m.differs(func() *records.Table { return table }, keys))
			})
			must.OK(t, db.Close())
			db = open(t, path)
			digestOf(t, db)
		}
		if got, want := digestOf(t, db), digestOf(t, filled(t, m, rng.IntN(2) == 0)); got != want {
			t.Fatalf("the digest is %x, and %x for the same records in a new file", got, want)
		}
	}
}

func TestDigestsDiffer(t *testing.T) {
	t.Parallel()
	seen := map[uint64]model{}
	for _, m := range []model{{}, {"a": ""}, {"a": "b"}, {"ab": ""}, {"b": "a"}, {"a": "1", "b": "2"}, {"a": "2", "b": "1"}} {
		digest := digestOf(t, filled(t, m, false))
		if other, ok := seen[digest]; ok {
			t.Errorf("%v has the digest of %v", m, other)
		}
		seen[digest] = m
	}
}

// flipping flips bits in the pages of an open file, one at a time.
func flipping(t *testing.T, db *bbolt.DB, check func(tx *bbolt.Tx) error) {
	t.Helper()
	f, err := os.OpenFile(db.Path(), os.O_RDWR, 0)
	must.OK(t, err)
	defer f.Close()
	content, err := os.ReadFile(db.Path())
	must.OK(t, err)
	const first = 2 * 1024 * 8 // an open file is read without its meta pages
	places := testmode.Rand(t).Perm(len(content)*8 - first)
	for _, bit := range places[:min(len(places), testmode.Bulk(t, 2000, 30_000))] {
		at := (first + bit) / 8
		_, err := f.WriteAt([]byte{content[at] ^ 1<<(bit%8)}, int64(at))
		if err = errors.Join(err, db.View(check)); err != nil {
			t.Fatalf("bit %d of byte %d: %v", bit%8, at, err)
		}
		_, err = f.WriteAt(content[at:at+1], int64(at))
		must.OK(t, err)
	}
}

func evenKeys(n int) model {
	m := model{}
	for i := 2; i < n-2; i += 2 {
		m[keyOf(i)] = strings.Repeat("v", i%20)
	}
	return m
}

// Without Verify, a read of a table with checksums is right or an error. So also no record goes missing.
func TestReadsFindFlippedBits(t *testing.T) {
	t.Parallel()
	const keys = 160
	m := evenKeys(keys)
	flipping(t, filled(t, m, true), func(tx *bbolt.Tx) error {
		if err := damage.CheckPages(tx, nil); err != nil && (testmode.Race || strings.Contains(err.Error(), "used twice")) {
			return nil // the process would end: bbolt follows a cycle for ever, and the race detector forbids wild pointers
		} else if err != nil {
			// So would a garbage collection that meets a wild pointer into the heap, where bbolt copies small buckets.
			defer debug.SetGCPercent(debug.SetGCPercent(-1))
		}
		if damage.In(records.CheckRoot(tx)) != nil {
			return nil // damage that is found is a right answer
		}
		return m.differs(func() *records.Table { return records.Open(tx, t.Name()) }, keys)
	})
}

// Without checksums, a table that passes the checks is right.
func TestVerifyFindsFlippedBits(t *testing.T) {
	t.Parallel()
	const keys = 160
	m, found := evenKeys(keys), 0
	flipping(t, filled(t, m, false), func(tx *bbolt.Tx) error {
		err := damage.CheckPages(tx, nil)
		if err == nil {
			err = records.Verify(tx, nil)
		}
		if damage.In(err) != nil {
			found++
			return nil //nolint:nilerr // damage that is found is a right answer
		}
		return errors.Join(err, m.differs(func() *records.Table { return records.Open(tx, t.Name()) }, keys))
	})
	if found == 0 {
		t.Error("no flip was found")
	}
}

func TestOverwrittenDamageStaysVisible(t *testing.T) {
	t.Parallel()
	db := filled(t, model{"a": "1"}, false)
	must.OK(t, db.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte(t.Name())).Put([]byte("a"), []byte("3")) }))
	change(t, db, func(table *records.Table) { table.Put([]byte("a"), slices.Concat(table.Get([]byte("a")), []byte("0"))) })
	if err := db.View(func(tx *bbolt.Tx) error { return records.Verify(tx, nil) }); damage.In(err) == nil {
		t.Errorf("a value that was made from a damaged one: %v", err)
	}
}
