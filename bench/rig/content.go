package rig

import (
	"bytes"
	"crypto/sha3"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"sync"
)

const (
	unitSize = 1 << 20
	padSize  = 1021 // a prime, so that no two pages of a unit have the pad at the same place
)

// noise is common to all objects. Hashing a whole unit for each would take longer than reading it.
var noise = sync.OnceValue(func() []byte { return sha3.SumSHAKE128(nil, unitSize) }) //nolint:gochecknoglobals // a constant table

// Content yields the bytes of one object, as bench/dataset.py defines them:
// 1 MiB of noise, combined with a hash of the key, and repeated; in objects above 1 MiB the
// first 8 bytes of each MiB are its number, little-endian. The shards of a Model begin with their header.
// It is safe for concurrent use.
type Content struct {
	size   int64
	unit   []byte
	header []byte
}

// NewContent prepares the content of the object with that key and size.
func NewContent(key string, size int64) *Content {
	unit := make([]byte, min(size, unitSize))
	pad := sha3.SumSHAKE128([]byte("key "+key), min(len(unit), padSize))
	for at := 0; at < len(unit); at += padSize {
		subtle.XORBytes(unit[at:], noise()[at:len(unit)], pad)
	}
	return &Content{size: size, unit: unit, header: modelHeader(key, size)}
}

// ReadAt fills p with the bytes at off. p must lie within the object.
func (c *Content) ReadAt(p []byte, off int64) {
	if off < int64(len(c.header)) {
		k := copy(p, c.header[off:])
		p, off = p[k:], off+int64(k)
	}
	for len(p) > 0 {
		n, in := off/unitSize, off%unitSize
		k := copy(p, c.unit[in:])
		if c.size > unitSize && in < 8 {
			var counter [8]byte
			binary.LittleEndian.PutUint64(counter[:], uint64(n))
			copy(p[:k], counter[in:])
		}
		p, off = p[k:], off+int64(k)
	}
}

// Check compares p with the object's bytes at off. scratch is at least as
// long as p.
func (c *Content) Check(p []byte, off int64, scratch []byte) error {
	want := scratch[:len(p)]
	c.ReadAt(want, off)
	if bytes.Equal(p, want) {
		return nil
	}
	for i := range p {
		if p[i] != want[i] {
			return fmt.Errorf("byte %d is %#02x, want %#02x", off+int64(i), p[i], want[i])
		}
	}
	return nil
}
