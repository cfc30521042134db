package shortcircuit

import (
	"context"
	"errors"
	"os"
	"sync/atomic"

	"millrace/blockio"
	"millrace/internal/errs"
)

// MinLend is the shortest read that is worth leaving in a local file. From there on, the
// copies saved outweigh the cost of a splice, and of keeping the file from eviction.
const MinLend = 64 << 10

// File holds the descriptors that the reads of one open file use. It is safe for
// concurrent use.
type File struct {
	cache  *Cache
	remote Remote

	whole  atomic.Pointer[wholeFile]
	looked atomic.Bool // in the cache, since the last Get
	asking atomic.Bool // a request for whole is in flight
	copied atomic.Bool // bytes have come from a worker
	closed atomic.Bool

	partial    atomic.Pointer[Partial]
	askPartial atomic.Int64 // when it may be asked for, by Cache.now
}

// Lender is one use of a local file, which Close ends.
type Lender interface {
	FD() int
	Close() error
}

// Init makes f a file of c. It is no constructor, so that a File can be part of an open
// file without an allocation of its own.
func (f *File) Init(c *Cache, r Remote) { f.cache, f.remote = c, r }

// Close gives the descriptors back. Reads and loans that use them are not disturbed.
func (f *File) Close() {
	f.closed.Store(true)
	f.dropWhole()
	f.dropPartial()
	if f.copied.Load() && f.remote.Size() > smallFile && errors.Is(f.cache.refused(f.remote.ID()), errs.NotCached) {
		f.cache.refusals.Remove(f.remote.ID()) // these reads may have completed it
	}
}

// HasDescriptor reports whether reads are served from a descriptor.
func (f *File) HasDescriptor() bool { return f.whole.Load() != nil }

// Get returns the file's descriptor, and waits for a worker if the cache lacks it.
func (f *File) Get(ctx context.Context, o blockio.DescriptorOptions) (Handle, error) {
	h, err := f.cache.get(ctx, f.remote, o)
	if err == nil {
		f.looked.Store(false) // the next read finds it
	}
	return h, err
}

// Use takes h over. Reads use it, unless they have a descriptor or it is of another version.
func (f *File) Use(h Handle) {
	w := &wholeFile{handle: h}
	w.users.begin()
	if h.ID() != f.remote.ID() || !f.whole.CompareAndSwap(nil, w) {
		_ = w.Close() // was not used
	}
	if f.closed.Load() {
		f.dropWhole()
	}
}

// Read serves a read from the file's descriptor, and reports whether it could. With lend it
// may leave p alone, and return the local file and the offset of the bytes in it.
func (f *File) Read(p []byte, off int64, lend bool) (from Lender, at int64, ok bool) {
	w := f.whole.Load()
	if w == nil {
		if w = f.lookup(); w == nil {
			return nil, 0, false
		}
	}
	if lend && len(p) >= MinLend && w.users.join() {
		w.handle.Count(int64(len(p)))
		return w, w.handle.shared.base + off, true
	}
	err := w.handle.ReadAt(p, off)
	if err != nil && !errors.Is(err, os.ErrClosed) { // else the file was closed during this read
		f.cache.broken(w.handle, err)
		f.dropWhole()
	}
	return nil, 0, err == nil
}

// lookup takes the descriptor from the cache, at the first read and the first after a Get.
func (f *File) lookup() *wholeFile {
	if f.looked.Load() || f.looked.Swap(true) {
		return nil
	}
	if h, ok := f.cache.Lookup(f.remote.ID()); ok {
		f.Use(h)
	}
	return f.whole.Load()
}

// AfterRemoteRead is called when n bytes have come from a worker. If that worker is on this
// host, it asks for descriptors in the background.
func (f *File) AfterRemoteRead(n int) {
	again := f.copied.Swap(true)
	worker := f.remote.ServedBy()
	if worker == "" || f.cache.limit == 0 || f.HasDescriptor() {
		return
	}
	if again || int64(n) != f.remote.Size() { // not for a file that is read once, at once
		f.requestWhole()
	}
	if n >= MinLend && f.remote.Size() > smallFile && f.partial.Load() == nil {
		f.requestPartial(worker)
	}
}

// AfterPrefetch is called when the workers have fetched the file, which may have a descriptor now.
func (f *File) AfterPrefetch() { f.cache.refusals.Remove(f.remote.ID()) }

func (f *File) requestWhole() {
	if f.cache.refused(f.remote.ID()) != nil || f.asking.Swap(true) {
		return
	}
	started := f.cache.deps.Background(func(ctx context.Context) {
		defer f.asking.Store(false)
		if f.closed.Load() {
			return
		}
		if h, err := f.Get(ctx, blockio.DescriptorOptions{}); err == nil { // else the worker goes on serving
			f.Use(h)
		}
	})
	if !started {
		f.asking.Store(false)
	}
}

func (f *File) dropWhole() {
	if w := f.whole.Swap(nil); w != nil {
		_ = w.Close() // was only read
	}
}

// wholeFile is the descriptor of a File, shared with its loans.
type wholeFile struct {
	handle Handle
	users  users
}

// FD implements Lender.
func (w *wholeFile) FD() int { return int(w.handle.shared.file.Fd()) }

// Close implements Lender.
func (w *wholeFile) Close() error {
	if !w.users.leave() {
		return nil
	}
	return w.handle.Release()
}

// users is the reference count of a local file: one for the File, and one for each read or
// loan.
type users struct{ n atomic.Int32 }

// begin counts the first user.
func (u *users) begin() { u.n.Store(1) }

// join counts one more, unless the last one has left.
func (u *users) join() bool {
	for n := u.n.Load(); n > 0; n = u.n.Load() {
		if u.n.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// leave reports whether this was the last one.
func (u *users) leave() bool { return u.n.Add(-1) == 0 }
