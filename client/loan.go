package client

import (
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
