package fsm

import (
	"cmp"
	"encoding/binary"
	"encoding/json"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
)

// maxKeys bounds the idempotency keys that are remembered; the oldest are forgotten first.
const maxKeys = 4096

type keyRecord struct {
	Index  uint64 `json:"index"`
	Result Result `json:"result"`
}

// txWriter writes records in one transaction and keeps the first error.
type txWriter struct {
	tx    *bbolt.Tx
	store *Store // for the trees
	// index is that of the entry that is being applied, and before that of the last one.
	index, before uint64
	err           error
}

func (w *txWriter) previous() uint64 { return w.before }

func (w *txWriter) update(change func(*bbolt.Tx) error) {
	if w.err == nil {
		w.err = change(w.tx)
	}
}

func (w *txWriter) change(table string, change func(*records.Table)) {
	if w.err == nil {
		err := records.Change(w.tx, table, change)
		w.err = cmp.Or(w.err, err)
	}
}

func (w *txWriter) put(table, key string, v any) {
	b, err := json.Marshal(v)
	w.err = cmp.Or(w.err, err)
	w.change(table, func(t *records.Table) { t.Put([]byte(key), b) })
}

func (w *txWriter) remove(table, key string) {
	w.change(table, func(t *records.Table) { t.Delete([]byte(key)) })
}

func (w *txWriter) answered(key string) (Result, bool, error) {
	keys := records.Open(w.tx, tableKeys)
	b := keys.Get([]byte(key))
	if b == nil {
		return Result{}, false, keys.Err()
	}
	r, err := decode[keyRecord](w.tx, tableKeys, b)
	return r.Result, err == nil, err
}

// remember keeps the answer to key and forgets the oldest above maxKeys.
func (w *txWriter) remember(key string, index uint64, r Result) {
	w.put(tableKeys, key, keyRecord{Index: index, Result: r})
	w.change(tableOrder, func(order *records.Table) {
		order.Put(binary.BigEndian.AppendUint64(nil, index), []byte(key))
		// One key is added at a time, so at most one is too many. The sequence counts those that are there.
		n := order.Sequence() + 1
		if first, oldest := order.First(); n > maxKeys && first != nil {
			w.remove(tableKeys, string(oldest))
			order.Delete(first)
			n--
		}
		order.SetSequence(n)
	})
}

// decode reads a record. One that is not JSON was damaged since it was written.
func decode[V any](tx *bbolt.Tx, table string, b []byte) (v V, _ error) {
	if err := json.Unmarshal(b, &v); err != nil {
		return v, damage.Errorf(tx.DB().Path(), "table %q: %v", table, err)
	}
	return v, nil
}

// each calls f for each record of a table, in the order of the keys.
func each[V any](tx *bbolt.Tx, table string, f func(V)) error {
	t := records.Open(tx, table)
	for _, b := range t.Scan(nil) {
		v, err := decode[V](tx, table, b)
		if err != nil {
			return err
		}
		f(v)
	}
	return t.Err()
}
