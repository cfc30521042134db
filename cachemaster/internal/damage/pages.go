package damage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"

	"millrace/internal/vfs"
)

// bbolt trusts its pages, and so does its own check: it recurses for ever on a cycle, and ends the
// process on a wild pointer. This one reads the file with bounds.

// The layout of a bbolt file, version 2. Numbers are in the machine's byte order.
const (
	headerBytes  = 16 // of a page: ID (8), kind (2), count (2), further pages (4)
	elementBytes = 16 // of a branch: offset (4), key length (4), child (8); of a leaf: flags, offset, key and value length (4 each)
	bucketBytes  = 16 // root page (8; 0: a leaf follows), sequence (8)
	metaBytes    = 56 // magic, version, page size, flags (4 each), a bucket, free list, pages, transaction (8 each); FNV-1a follows

	branchPage, leafPage, freeListPage = 0x01, 0x02, 0x10

	bucketFlag = 1
	noFreeList = math.MaxUint64
	longCount  = math.MaxUint16 // the first element has the real count
	maxDepth   = 64
)

// LockTimeout bounds the wait for another process's lock on a file.
const LockTimeout = 2 * time.Second

func u16(b []byte) uint64 { return uint64(binary.NativeEndian.Uint16(b)) }
func u32(b []byte) uint64 { return uint64(binary.NativeEndian.Uint32(b)) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

// Opener opens bbolt files as they are on the disk, and checks their pages before bbolt reads any.
type Opener struct {
	// MaxBytes is the size above which a file is not checked; 0 for any.
	MaxBytes int64
	// Buckets are those that the file may have; nil for any.
	Buckets []string
}

// OpenFile is for bbolt.Options. It takes bbolt's lock, since a file that is being written looks damaged.
func (o Opener) OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	f, err := vfs.OpenOnDisk(name, flag, perm)
	if err != nil {
		return nil, err
	}
	if err = lock(f); err == nil {
		err = o.check(f)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func lock(f *os.File) error {
	const attempts = 40
	retry := time.NewTicker(LockTimeout / attempts)
	defer retry.Stop()
	for range attempts {
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		<-retry.C
	}
	return bolterrors.ErrTimeout
}

func (o Opener) check(f *os.File) error {
	info, err := f.Stat()
	if err != nil || info.Size() == 0 || o.MaxBytes > 0 && info.Size() > o.MaxBytes {
		return err
	}
	w := &walk{file: f, buckets: o.Buckets}
	// bbolt would take the other meta page for a damaged one, and so undo the last transaction.
	meta, err := w.meta(0)
	if err != nil {
		return err
	}
	w.pageSize = u32(meta[8:])
	second, err := w.meta(w.pageSize)
	if err != nil {
		return err
	}
	if u64(second[48:]) > u64(meta[48:]) {
		meta = second
	}
	if w.pages = u64(meta[40:]); w.pages*w.pageSize > uint64(info.Size()) {
		return Errorf(f.Name(), "it is cut short")
	}
	if err := w.run(u64(meta[16:])); err != nil {
		return err
	}
	return w.freeList(u64(meta[32:]))
}

// CheckPages checks those that a transaction reads, which must not be one that writes. It ends with an
// error of canceled, which may be nil.
func CheckPages(tx *bbolt.Tx, canceled func() error) error {
	f, err := os.Open(tx.DB().Path())
	if err != nil {
		return err
	}
	defer f.Close()
	w := &walk{file: f, pageSize: uint64(tx.DB().Info().PageSize), canceled: canceled}
	w.pages = uint64(tx.Size()) / w.pageSize
	return w.run(uint64(tx.Cursor().Bucket().Root()))
}

// walk is one check of a file.
type walk struct {
	file            *os.File
	pageSize, pages uint64
	buckets         []string
	canceled        func() error

	seen    []bool
	buffers [maxDepth][]byte // by depth
}

// place is where in a tree a page was found.
type place struct {
	id          uint64
	depth       int
	top         bool   // it is in the tree of the buckets
	from, below []byte // the bounds of its keys; nil for none
}

func (w *walk) stopped() error {
	if w.canceled == nil {
		return nil
	}
	return w.canceled()
}

func (w *walk) damaged(id uint64, what string) error {
	return Errorf(w.file.Name(), "page %d %s", id, what)
}

func (w *walk) meta(offset uint64) ([]byte, error) {
	b := make([]byte, metaBytes+8)
	if _, err := w.file.ReadAt(b, int64(offset+headerBytes)); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	sum := fnv.New64a()
	_, _ = sum.Write(b[:metaBytes]) // it never fails
	if sum.Sum64() != u64(b[metaBytes:]) {
		return nil, w.damaged(min(offset, 1), "does not match its checksum")
	}
	return b, nil
}

func (w *walk) run(root uint64) error {
	// One pass in order fills the page cache far faster than the walk would.
	const step = 1 << 20
	buffer := make([]byte, min(step, w.pages*w.pageSize))
	for at := uint64(0); at < w.pages*w.pageSize && w.stopped() == nil; at += step {
		if _, err := w.file.ReadAt(buffer, int64(at)); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	w.seen = make([]bool, w.pages)
	return w.tree(place{id: root, top: true})
}

// claim notes that a page is in use, or free. None is so twice.
func (w *walk) claim(id uint64) error {
	if id < 2 || id >= w.pages || w.seen[id] {
		return w.damaged(id, "is out of range, or used twice")
	}
	w.seen[id] = true
	return nil
}

// read returns a page with its further pages. The next one of that depth overwrites it.
func (w *walk) read(id uint64, depth int) ([]byte, error) {
	if depth >= maxDepth {
		return nil, w.damaged(id, "lies too deep")
	}
	page := w.buffers[depth][:0]
	for n, count := uint64(0), uint64(1); n < count; n++ {
		if err := w.claim(id + n); err != nil {
			return nil, err
		}
		page = slices.Grow(page, int(w.pageSize))[:(n+1)*w.pageSize]
		if _, err := w.file.ReadAt(page[n*w.pageSize:], int64((id+n)*w.pageSize)); err != nil {
			return nil, err
		}
		if count = 1 + u32(page[12:]); u64(page) != id {
			return nil, w.damaged(id, "has another ID")
		}
	}
	w.buffers[depth] = page
	return page, nil
}

func (w *walk) tree(at place) error {
	if err := w.stopped(); err != nil {
		return err
	}
	page, err := w.read(at.id, at.depth)
	if err != nil {
		return err
	}
	return w.node(at, page)
}

// element is a key with a child, or with a value.
type element struct {
	key, value []byte
	child      uint64
	flags      uint64
}

// elementOf returns an element of a page, and the offset behind its data. That must begin at
// offset, since bbolt leaves no gaps. The key is nil if the element makes no sense.
func elementOf(page []byte, i, offset uint64) (e element, end uint64) {
	at := headerBytes + i*elementBytes
	if offset > uint64(len(page)) {
		return e, 0
	}
	var keyBytes, valueBytes uint64
	if b := page[at:]; u16(page[8:]) == branchPage {
		at, keyBytes, e.child = at+u32(b), u32(b[4:]), u64(b[8:])
	} else {
		e.flags, at, keyBytes, valueBytes = u32(b), at+u32(b[4:]), u32(b[8:]), u32(b[12:])
	}
	if end = at + keyBytes + valueBytes; at == offset && keyBytes > 0 && end <= uint64(len(page)) && e.flags <= bucketFlag {
		e.key, e.value = page[at:at+keyBytes], page[at+keyBytes:end]
	}
	return e, end
}

// node checks a branch or a leaf, and all below it.
func (w *walk) node(at place, page []byte) error {
	kind, count := u16(page[8:]), u16(page[10:])
	if kind != leafPage && (kind != branchPage || count == 0) {
		return w.damaged(at.id, "is of the wrong kind")
	}
	if rest := page[headerBytes:]; count == 0 && slices.ContainsFunc(rest[:min(len(rest), elementBytes)], func(b byte) bool { return b != 0 }) {
		return w.damaged(at.id, "has lost its keys")
	}
	var last element
	for i, offset := uint64(0), headerBytes+count*elementBytes; i < count; i++ {
		var e element
		if e, offset = elementOf(page, i, offset); e.key == nil {
			return w.damaged(at.id, "has a key out of bounds")
		}
		if bytes.Compare(e.key, last.key) <= 0 || !at.admits(e.key) {
			return w.damaged(at.id, "has a key out of order")
		}
		var err error
		if kind == leafPage {
			err = w.value(at, e)
		} else if i > 0 {
			err = w.tree(at.child(last, e.key))
		}
		if last = e; err != nil {
			return err
		}
	}
	if kind == branchPage {
		return w.tree(at.child(last, at.below))
	}
	return nil
}

func (p place) admits(key []byte) bool {
	return bytes.Compare(key, p.from) >= 0 && (p.below == nil || bytes.Compare(key, p.below) < 0)
}

func (p place) child(e element, below []byte) place {
	return place{id: e.child, depth: p.depth + 1, top: p.top, from: e.key, below: below}
}

// value checks one of a leaf. No file of a master has buckets in buckets.
func (w *walk) value(at place, e element) error {
	switch {
	case at.top != (e.flags == bucketFlag):
		return w.damaged(at.id, "confuses a bucket and a value")
	case !at.top:
		return nil
	case w.buckets != nil && !slices.Contains(w.buckets, string(e.key)):
		return w.damaged(at.id, "has an unknown bucket")
	case len(e.value) == bucketBytes:
		return w.tree(place{id: u64(e.value), depth: at.depth + 1})
	case len(e.value) >= bucketBytes+headerBytes && u64(e.value) == 0 && u16(e.value[bucketBytes+8:]) == leafPage:
		return w.node(place{id: at.id}, e.value[bucketBytes:])
	}
	return w.damaged(at.id, "has a malformed bucket")
}

// freeList checks that no page which is in use would be given out.
func (w *walk) freeList(id uint64) error {
	if id == noFreeList {
		return nil
	}
	page, err := w.read(id, 0)
	if err != nil {
		return err
	}
	count, ids := u16(page[10:]), page[headerBytes:]
	if count == longCount {
		count, ids = u64(ids), ids[8:]
	}
	if u16(page[8:]) != freeListPage || count > uint64(len(ids)/8) {
		return w.damaged(id, "is no free list")
	}
	for free := range slices.Chunk(ids[:8*count], 8) {
		if err := w.claim(u64(free)); err != nil {
			return err
		}
	}
	return nil
}
