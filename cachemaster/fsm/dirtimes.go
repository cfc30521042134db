package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
)

// The modification times of directories in object stores are too many to be copied with
// each State, so they are in the file alone. The State knows which under-stores have any.

const (
	// MaxDirTimes bounds the directories that have a time of their own. The oldest is
	// evicted into the floor of its under-store.
	MaxDirTimes = 50_000
	// MaxDirTimesAtOnce bounds one SetDirTimes.
	MaxDirTimesAtOnce = 10_000
	// floorSlots bounds the floors: under-stores whose hashes meet in a slot share one.
	floorSlots = 1 << 16
)

// Numbers in these tables are big-endian.
const (
	tableDirTimes = "dir_times" // DirID -> time
	tableDirOrder = "dir_order" // time, DirID -> nothing; without floors. Its sequence is its length
)

// DirID names a directory by hashes, so that all records have one size. A collision can
// only make a directory look newer.
type DirID struct {
	Store uint64 `json:"store"` // of the URI, which outlasts an under-store mount
	Dir   uint64 `json:"dir"`   // of the path below it; 0 for a floor
}

// DirIDOf returns the ID of the directory at rel in m.
func DirIDOf(m *Mount, rel string) DirID {
	return DirID{Store: xxhash.Sum64String(m.URI), Dir: xxhash.Sum64String(rel) | 1}
}

// Floor returns the ID of the time that all directories of the under-store have at least.
func (id DirID) Floor() DirID { return DirID{Store: id.Store % floorSlots} }

func (id DirID) key() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Store), id.Dir)
}

// DirTime is when a directory was changed, in Unix nanoseconds.
type DirTime struct {
	DirID

	Time int64 `json:"time"`
}

func (t DirTime) orderKey() []byte { return append(timeBytes(t.Time), t.key()...) }

func timeBytes(t int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t)) }

// SetDirTimes raises the times of directories. It never lowers one, so it may come twice or late.
type SetDirTimes struct {
	Times []DirTime `json:"times"`
}

// DirTime returns the time of a directory, or the floor if that is later; 0 if it has neither.
func (s *Store) DirTime(id DirID) (t int64, err error) {
	if !s.State().TimedStores[id.Floor().Store] {
		return 0, nil
	}
	err = s.view(func(tx *bbolt.Tx) error {
		times := records.Open(tx, tableDirTimes)
		t = max(storedTime(times, id), storedTime(times, id.Floor()))
		return times.Err()
	})
	return t, err
}

func storedTime(times *records.Table, id DirID) int64 {
	if b := times.Get(id.key()); len(b) == 8 {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// dirTimeTable has the times of directories, in the file alone. State only knows which
// under-stores have some.
type dirTimeTable struct{}

func (dirTimeTable) changes(c *Command) []change {
	return on(c.SetDirTimes, setDirTimes)
}

func (dirTimeTable) load(tx *bbolt.Tx, s *State) error {
	times := records.Open(tx, tableDirTimes)
	for key := range times.Scan(nil) {
		if len(key) < 8 {
			return fmt.Errorf("%s has the short key %x", tableDirTimes, key)
		}
		s.noteTimed(DirID{Store: binary.BigEndian.Uint64(key)})
	}
	return times.Err()
}

func setDirTimes(s *State, w writer, _ uint64, c *SetDirTimes) Result {
	w.update(func(tx *bbolt.Tx) error { return raiseDirTimes(tx, c.Times, MaxDirTimes) })
	for _, t := range c.Times {
		if t.Time > 0 {
			s.noteTimed(t.DirID)
		}
	}
	return Result{}
}

// noteTimed enters that the under-store of id has times. Earlier states keep their map.
func (s *State) noteTimed(id DirID) {
	if slot := id.Floor().Store; !s.TimedStores[slot] {
		timed := map[uint64]bool{slot: true}
		maps.Copy(timed, s.TimedStores)
		s.TimedStores = timed
	}
}

// raiseDirTimes enters times, and then evicts the oldest beyond limit.
func raiseDirTimes(tx *bbolt.Tx, all []DirTime, limit uint64) error {
	var orderErr error
	err := records.Change(tx, tableDirTimes, func(times *records.Table) {
		orderErr = records.Change(tx, tableDirOrder, func(order *records.Table) { raiseIn(times, order, all, limit) })
	})
	return cmp.Or(err, orderErr)
}

func raiseIn(times, order *records.Table, all []DirTime, limit uint64) {
	count := order.Sequence()
	raise := func(t DirTime) {
		was := DirTime{t.DirID, storedTime(times, t.DirID)}
		if t.Time <= was.Time {
			return
		}
		if times.Put(t.key(), timeBytes(t.Time)); t.Dir == 0 {
			return
		}
		if was.Time == 0 {
			count++
		}
		order.Delete(was.orderKey())
		order.Put(t.orderKey(), nil)
	}
	for _, t := range all {
		raise(t)
	}
	for ; count > limit; count-- {
		var oldest struct {
			Time int64
			ID   DirID
		}
		key, _ := order.First()
		if _, err := binary.Decode(key, binary.BigEndian, &oldest); err != nil {
			break // the table is damaged, which Verify reports
		}
		order.Delete(key)
		times.Delete(oldest.ID.key())
		raise(DirTime{oldest.ID.Floor(), oldest.Time})
	}
	order.SetSequence(count)
}
