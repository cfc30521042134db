package ledger

import (
	"encoding/binary"
	"reflect"
	"time"
	"unsafe"
)

// A record is the exported fields of a value. Each open of a file writes two, on a processor that has just come from
// the kernel and predicts no branch. So fields are grouped by their kinds, and numbers are copied as they lie in memory.

// plan is the fields of a type, with those of its structs, by their offsets.
type plan struct {
	numbers        []run
	strings, times []uintptr
	references     []reference
}

type run struct{ offset, length uintptr }

// reference is a pointer, a slice or a map.
type reference struct {
	offset       uintptr
	of           reflect.Type
	pointer      bool
	key, element *plan
}

// plans has those that were begun, since a type may contain itself.
type plans map[reflect.Type]*plan

func (all plans) of(t reflect.Type) *plan {
	if all[t] == nil {
		all[t] = &plan{}
		all.add(all[t], t, 0)
	}
	return all[t]
}

func isNumber(t reflect.Type) bool {
	return t.Kind() <= reflect.Float64 || t.Kind() == reflect.Array && isNumber(t.Elem())
}

func (all plans) add(p *plan, t reflect.Type, offset uintptr) {
	switch k, last := t.Kind(), len(p.numbers)-1; {
	case isNumber(t) && last >= 0 && p.numbers[last].offset+p.numbers[last].length == offset:
		p.numbers[last].length += t.Size()
	case isNumber(t):
		p.numbers = append(p.numbers, run{offset, t.Size()})
	case k == reflect.String:
		p.strings = append(p.strings, offset)
	case t == reflect.TypeFor[time.Time]():
		p.times = append(p.times, offset)
	case k == reflect.Map:
		p.references = append(p.references, reference{offset, t, false, all.of(t.Key()), all.of(t.Elem())})
	case k == reflect.Pointer, k == reflect.Slice:
		p.references = append(p.references, reference{offset, t, k == reflect.Pointer, nil, all.of(t.Elem())})
	default:
		for f := range t.Fields() { // which panics for what cannot be kept
			if f.IsExported() {
				all.add(p, f.Type, offset+f.Offset)
			}
		}
	}
}

// at and run.in are safe, since their offsets are those of the value's type.
func at[T any](value unsafe.Pointer, offset uintptr) *T {
	return (*T)(unsafe.Add(value, offset))
}

func (r run) in(value unsafe.Pointer) []byte {
	return unsafe.Slice(at[byte](value, r.offset), r.length) //nolint:gosec // see at
}

func (r *reference) in(value unsafe.Pointer) reflect.Value {
	return reflect.NewAt(r.of, unsafe.Add(value, r.offset)).Elem()
}

// elements returns the memory of a slice of numbers.
func (r *reference) elements(v reflect.Value) []byte {
	return run{0, uintptr(v.Len()) * r.of.Elem().Size()}.in(v.UnsafePointer())
}

func appendLength(to []byte, n int) []byte { return binary.NativeEndian.AppendUint32(to, uint32(n)) }

// encode appends a value.
func (p *plan) encode(to []byte, value unsafe.Pointer) []byte {
	for _, r := range p.numbers {
		to = append(to, r.in(value)...)
	}
	for _, offset := range p.strings {
		s := *at[string](value, offset)
		to = append(appendLength(to, len(s)), s...)
	}
	for _, offset := range p.times {
		t := at[time.Time](value, offset)
		to = appendLength(binary.NativeEndian.AppendUint64(to, uint64(t.Unix())), t.Nanosecond())
	}
	for i := range p.references {
		r := &p.references[i]
		switch target := *at[unsafe.Pointer](value, r.offset); { // with which a map or a slice begins too
		case target == nil:
			to = appendLength(to, 0)
		case r.pointer:
			to = r.element.encode(appendLength(to, 1), target)
		default:
			to = r.encode(to, r.in(value))
		}
	}
	return to
}

func (r *reference) encode(to []byte, v reflect.Value) []byte {
	switch to = appendLength(to, v.Len()); {
	case r.key != nil:
		key, element := reflect.New(r.of.Key()), reflect.New(r.of.Elem())
		for pair := v.MapRange(); pair.Next(); {
			key.Elem().SetIterKey(pair)
			element.Elem().SetIterValue(pair)
			to = r.element.encode(r.key.encode(to, key.UnsafePointer()), element.UnsafePointer())
		}
	case isNumber(r.of.Elem()):
		return append(to, r.elements(v)...)
	default:
		for i := range v.Len() {
			to = r.element.encode(to, v.Index(i).Addr().UnsafePointer())
		}
	}
	return to
}

// decoder is the rest of a record.
type decoder []byte

func (d *decoder) take(n int) (taken []byte) {
	taken, *d = (*d)[:n], (*d)[n:]
	return taken
}

func (d *decoder) length() int { return int(binary.NativeEndian.Uint32(d.take(4))) }

// decode sets the zero value to which a pointer points, and returns it.
func (d *decoder) decode(p *plan, pointer reflect.Value) reflect.Value {
	value := pointer.UnsafePointer()
	for _, r := range p.numbers {
		d.take(copy(r.in(value), *d))
	}
	for _, offset := range p.strings {
		*at[string](value, offset) = string(d.take(d.length()))
	}
	for _, offset := range p.times {
		if t := time.Unix(int64(binary.NativeEndian.Uint64(d.take(8))), int64(d.length())); !t.IsZero() {
			*at[time.Time](value, offset) = t
		}
	}
	for _, r := range p.references {
		if n := d.length(); n > 0 {
			r.in(value).Set(d.decodeTarget(&r, n))
		}
	}
	return pointer.Elem()
}

func (d *decoder) decodeTarget(r *reference, n int) (v reflect.Value) {
	switch {
	case r.pointer:
		return d.decode(r.element, reflect.New(r.of.Elem())).Addr()
	case r.key != nil:
		for v = reflect.MakeMap(r.of); n > 0; n-- {
			v.SetMapIndex(d.decode(r.key, reflect.New(r.of.Key())), d.decode(r.element, reflect.New(r.of.Elem())))
		}
	case isNumber(r.of.Elem()):
		v = reflect.MakeSlice(r.of, n, n)
		d.take(copy(r.elements(v), *d))
	default:
		v = reflect.MakeSlice(r.of, n, n)
		for i := range n {
			d.decode(r.element, v.Index(i).Addr())
		}
	}
	return v
}
