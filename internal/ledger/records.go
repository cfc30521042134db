package ledger

import (
	"iter"
	"reflect"
	"unsafe"
)

// kind is a type of records.
type kind[T any] struct {
	id     uint32
	plan   *plan
	record T // is encoded from here, so that the caller's stays off the heap
}

// kindName is the record that says which type has an ID. Its own is 1.
type kindName struct {
	ID   uint32
	Name string
}

// kindOf is called with the lock held.
func kindOf[T any](l *Ledger) *kind[T] {
	for _, known := range l.kinds {
		if k, ok := known.(*kind[T]); ok {
			return k
		}
	}
	t := reflect.TypeFor[T]()
	k := &kind[T]{id: uint32(len(l.kinds) + 2), plan: plans{}.of(t)}
	l.kinds = append(l.kinds, k)
	(&kind[kindName]{1, plans{}.of(reflect.TypeFor[kindName]()), kindName{k.id, t.String()}}).put(l, 0)
	return k
}

func (k *kind[T]) put(l *Ledger, old Slot) Slot {
	l.buffer = k.plan.encode(l.buffer[:0], unsafe.Pointer(&k.record)) //nolint:gosec // the plan is of its type
	return l.replace(old, k.id, l.buffer)
}

// Put makes a record, or replaces the one in a slot.
func Put[T any](l *Ledger, s *Slot, record T) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	k := kindOf[T](l)
	k.record = record
	*s = k.put(l, *s)
}

// All yields the records of a type in a ledger of Open, in no order.
func All[T any](l *Ledger) iter.Seq[T] {
	for k := range withID[kindName](l, 1) {
		if k.Name == reflect.TypeFor[T]().String() {
			return withID[T](l, k.ID)
		}
	}
	return func(func(T) bool) {}
}

func withID[T any](l *Ledger, id uint32) iter.Seq[T] {
	return func(yield func(T) bool) {
		var record, zero T
		p := plans{}.of(reflect.TypeFor[T]())
		for s := firstSlot; l.header(s).class != 0; s += Slot(unitsOf(l.header(s).class)) {
			if h := l.header(s); h.kind != id || h.other != 0 && l.header(h.other).kind != 0 {
				continue
			}
			from := decoder(l.body(s))
			if from.decode(p, reflect.ValueOf(&record)); !yield(record) {
				return
			}
			record = zero
		}
	}
}
