package client

import (
	"math/bits"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/client/internal/predict"
)

// usage observes how an open file is used, and reports that as one access: when its descriptor is
// taken, when all that could be predicted of it has been read, or else when it is closed.
type usage struct {
	to    *readAhead
	entry *Entry

	pages    atomic.Uint64 // a bit for each page of predict.MaxPrefix that was read
	probed   atomic.Bool   // the first byte was read alone, which only checks the version
	longest  atomic.Int64  // wait, as a time.Duration; a race may lose one
	reported atomic.Bool
}

// read enters a read of n bytes, at least one.
func (u *usage) read(off int64, n int, took time.Duration) {
	if off >= predict.MaxPrefix || u.reported.Load() {
		return
	}
	u.waited(took)
	if off == 0 && n == 1 {
		u.probed.Store(true)
		return
	}
	first, end := off/block.PageSize, (off+int64(n)-1)/block.PageSize+1
	u.pages.Or(1<<end - 1<<first)
	if u.prefix() == min(u.entry.Size, predict.MaxPrefix) {
		u.report()
	}
}

// tookDescriptor says that reads may go unobserved from now on. A descriptor that was used before is
// not reported, so that the fastest path pays nothing.
func (u *usage) tookDescriptor(fresh bool) {
	switch {
	case u.pages.Load() != 0: // a reader that has begun here continues here
	case fresh:
		u.report()
	default:
		u.reported.Store(true)
	}
}

func (u *usage) waited(d time.Duration) {
	if int64(d) > u.longest.Load() {
		u.longest.Store(int64(d))
	}
}

func (u *usage) close() {
	if u.probed.Load() || u.prefix() > 0 {
		u.report()
	}
}

// prefix returns how many bytes at the file's beginning are in pages that were read.
func (u *usage) prefix() int64 {
	return min(int64(bits.TrailingZeros64(^u.pages.Load()))*block.PageSize, u.entry.Size)
}

func (u *usage) report() {
	if !u.reported.Swap(true) {
		u.to.observe(u.entry, predict.Access{Prefix: u.prefix(), Waited: time.Duration(u.longest.Load())})
	}
}
