package tree

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
)

// The tables; see FORMAT.md.
const (
	counterKey = "#"
	backupKey  = "b"
	inlineKey  = "j"

	volumes     = 'v'
	inodes      = 'i'
	entries     = 'e'
	links       = 'l'
	xattrs      = 'a'
	contents    = 'c'
	extents     = 'x'
	bySegment   = 'r'
	segments    = 'g'
	inlined     = 'I'
	holds       = 'h'
	tombstones  = 'd'
	retained    = 'k'
	sessions    = 's'
	locks       = 'w'
	lockIndex   = 'f'
	outcomes    = 'o'
	requests    = 'q'
	removals    = 't'
	provisional = 'u'
	truncations = 'n'
	kept        = 'y'
	keptIndex   = 'z'
	drafts      = 'D'
	expired     = 'X'

	// Of write-back.
	keys        = 'K'
	queues      = 'Q'
	pendingKeys = 'P'
	conflicts   = 'C'
	lanes       = 'L'
	pins        = 'Z'

	// Of snapshots.
	snapshots = 'S'
	jobs      = 'J'
	schedules = 'E'
	origins   = 'O'
	families  = 'F'
	members   = 'M'
)

const (
	numberSize = 8
	unlimited  = math.MaxInt
)

func key(table byte, numbers ...uint64) string {
	b := append(make([]byte, 0, 1+3*numberSize), table)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return string(b)
}

func encodeNumber(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// number decodes the number that a value or the rest of a key begins with; 0 if there is none.
func number[T string | []byte](b T) uint64 {
	if len(b) < numberSize {
		return 0
	}
	return binary.BigEndian.Uint64([]byte(b[:numberSize]))
}

// message is a pointer to a protobuf message.
type message[M any] interface {
	*M
	proto.Message
}

// load returns the record of a key; nil if there is none.
func load[M any, P message[M]](t *Tx, key string) P {
	value := t.get(key)
	if value == nil {
		return nil
	}
	return decode[M, P](t, value)
}

func decode[M any, P message[M]](t *Tx, value []byte) P {
	m := P(new(M))
	t.check(proto.Unmarshal(value, m))
	return m
}

func (t *Tx) save(key string, m proto.Message) {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	t.check(err)
	t.put(key, value)
}

// check notes damage to the tables.
func (t *Tx) check(err error) {
	if err != nil {
		t.err = cmp.Or[error](t.err, errs.E(errs.Corrupt, "read the trees", "", err))
	}
}

// need is load for a record that another one names.
func need[M any, P message[M]](t *Tx, key string) P {
	m := load[M, P](t, key)
	if m == nil {
		t.check(fmt.Errorf("the record %q is missing", key))
		return new(M)
	}
	return m
}

// Counter returns the last number that was given out.
func (t *Tx) Counter() uint64 { return number(t.get(counterKey)) }

// RaiseCounter has all later numbers be above one.
func (t *Tx) RaiseCounter(to uint64) { t.put(counterKey, encodeNumber(max(t.Counter(), to))) }

// Leap raises the counter, if there are trees, and has them count as a backup that was just taken:
// the operator may yet want to go back to another one. It ends all sessions, whose holders
// have long had other segments and locks.
func (t *Tx) Leap(to uint64) {
	if n := t.Counter(); n > 0 {
		t.save(backupKey, &api.TreeBackup{Counter: n})
		t.RaiseCounter(to)
		t.endSessionsOf(func(string) bool { return true })
		t.suspendUploads()
	}
}

// CountFrom says above which number the counter begins, if it has given out none yet.
func (t *Tx) CountFrom(n uint64) { t.countFrom = n }

func (t *Tx) nextNumber() uint64 {
	n := cmp.Or(t.Counter(), t.countFrom) + 1
	t.put(counterKey, encodeNumber(n))
	return n
}

// Failure returns the error of a result; nil after a success.
func Failure(r *api.TreeResult) error {
	if len(r.GetFailure()) == 0 {
		return nil
	}
	return errs.Errorf(errs.Kind(r.GetKind()), "%s", r.GetFailure())
}
