package testenv

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
)

// MemoryObject is what a MemoryS3 knows of one object.
type MemoryObject struct {
	Size     int64
	ETag     string      // without quotes; "" sends none
	Modified time.Time   // whole seconds
	Data     io.ReaderAt // nil reads as zeros
}

// KeySet is the contents of a bucket: keys of any bytes, ascending and each
// once. It may be made up as it is asked for, so that a bucket of a million
// keys costs nothing. Its methods are called from several goroutines.
type KeySet interface {
	Len() int
	Key(i int) string
	Object(i int) MemoryObject
}

// Keys is a KeySet of these keys, each an object that holds its own key.
type Keys []string

// NewKeys returns the set of keys, in any order.
func NewKeys(keys ...string) Keys {
	out := append(Keys(nil), keys...)
	sort.Strings(out)
	return out
}

// Len returns the number of keys.
func (k Keys) Len() int { return len(k) }

// Key returns the i-th key.
func (k Keys) Key(i int) string { return k[i] }

// Object returns the i-th object.
func (k Keys) Object(i int) MemoryObject {
	return MemoryObject{Size: int64(len(k[i])), ETag: madeUpETag(k[i]), Modified: madeUpTime(), Data: strings.NewReader(k[i])}
}

// Objects is a KeySet of keys and what they hold.
type Objects struct {
	keys    Keys
	objects []MemoryObject
}

// NewObjects returns the set of these objects, by their keys.
func NewObjects(data map[string]string) Objects {
	o := Objects{keys: slices.Sorted(maps.Keys(data))}
	for _, key := range o.keys {
		text := data[key]
		o.objects = append(o.objects, MemoryObject{Size: int64(len(text)), ETag: madeUpETag(key + "\x00" + text), Modified: madeUpTime(), Data: strings.NewReader(text)})
	}
	return o
}

// Len returns the number of keys.
func (o Objects) Len() int { return len(o.keys) }

// Key returns the i-th key.
func (o Objects) Key(i int) string { return o.keys[i] }

// Object returns the i-th object.
func (o Objects) Object(i int) MemoryObject { return o.objects[i] }

// NumberedKeys is a KeySet of N keys, made up as they are asked for: Prefix and
// a number of eight digits, each an object of Size zeros.
type NumberedKeys struct {
	Prefix string
	N      int // at most 100,000,000
	Size   int64
}

// Len returns the number of keys.
func (k NumberedKeys) Len() int { return k.N }

// Key returns the i-th key.
func (k NumberedKeys) Key(i int) string {
	const wide = 100_000_000
	return k.Prefix + strconv.Itoa(wide + i)[1:]
}

// Object returns the i-th object.
func (k NumberedKeys) Object(i int) MemoryObject {
	return MemoryObject{Size: k.Size, ETag: madeUpETag(strconv.Itoa(i)), Modified: madeUpTime()}
}

func madeUpETag(of string) string {
	sum := sha256.Sum256([]byte(of))
	return hex.EncodeToString(sum[:16])
}

func madeUpTime() time.Time { return time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC) }
