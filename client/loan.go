package client

import (
	"context"
	"sync/atomic"

	"millrace/client/internal/shortcircuit"
)

// Loan names a file of this host that holds the bytes of one read. They come straight from
// the local disk, and stay readable until Release, whatever happens to the File, the Client,
// the worker and the object.
//
// The descriptor is shared. Read from it only at offsets (pread, splice, sendfile), never
// seek or close it, and read only the bytes of the loan: others may be missing in the file.
//
// A pipe or a socket that was filled from the file refers to the file's memory until the
// other end has taken the bytes: release the loan after that. While a loan is out, the
// worker cannot reuse the file's space.
type Loan struct {
	from     shortcircuit.Lender
	off      int64
	released atomic.Bool
}

// FD returns the number of the descriptor. After Release it is -1, by which
// nothing can be read.
func (l *Loan) FD() int {
	if l.released.Load() {
		return -1
	}
	return l.from.FD()
}

// Offset says where in the file the bytes begin.
func (l *Loan) Offset() int64 { return l.off }

// Release ends the loan. Further calls do nothing.
func (l *Loan) Release() {
	if !l.released.Swap(true) {
		_ = l.from.Close() // was only read
	}
}

// lending says which local files a read may lend.
type lending int

const (
	lendNothing lending = iota
	lendPartial         // those that are still filling
	lendAll
)

// Filling is a descriptor of the local file into which a worker of this host is fetching a
// version. It holds the bytes of the read that returned it, and may lack others.
//
// Deprecated: use File.ReadOrLend and Loan.
type Filling struct{ partial *shortcircuit.Partial }

// FD returns the number of the descriptor, good until Close.
func (d *Filling) FD() int { return d.partial.FD() }

// Extent says which bytes of the local file are the version.
func (d *Filling) Extent() (base, length int64) { return d.partial.Extent() }

// IsFresh is false: the file's worker is asked for each read.
func (d *Filling) IsFresh() bool { return false }

// Count does nothing: the worker counts these bytes.
func (d *Filling) Count(int64) {}

// Close must be called once.
func (d *Filling) Close() error { return d.partial.Close() }

// ReadInPlace is ReadOrLend that lends only files which are still filling. If d is not nil,
// the n bytes at off are in it and not in p, and the caller closes it.
//
// Deprecated: use ReadOrLend.
func (f *File) ReadInPlace(ctx context.Context, p []byte, off int64) (n int, d *Filling, err error) {
	n, l, err := f.read(ctx, p, off, lendPartial)
	if l != nil {
		partial, _ := l.from.(*shortcircuit.Partial)
		d = &Filling{partial}
	}
	return n, d, err
}
