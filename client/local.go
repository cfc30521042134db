package client

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
)

// Loan names a file of this host that holds the bytes of one read. They are the
// local disk's word, and stay readable until Release, whatever becomes of the File,
// the Client, the worker and the object.
//
// The descriptor is shared with others. So read from it at offsets alone
// (pread, splice, sendfile), never move its position, never close it, and read
// no byte beside those that the loan is for: others may be missing in the file.
//
// A pipe or a socket that was filled from the file refers to the file's memory
// until the other end has taken the bytes: release the loan after that. As long
// as one is out, the worker cannot use the file's room for anything else.
type Loan struct {
	from     lender
	off      int64
	released atomic.Bool
}

// lender is a local file in use. Close ends that one use.
type lender interface {
	FD() int
	Close() error
}

// lending says which local files a read may lend.
type lending int

const (
	lendNothing lending = iota
	lendFilling         // those that still fill
	lendAll
)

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

// users counts who uses a local file: the File that has it, and its reads. The
// last one to leave closes it.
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

// wholeFile is the descriptor that the reads of one File use.
type wholeFile struct {
	d     *Descriptor
	users users
}

// FD implements lender.
func (w *wholeFile) FD() int { return w.d.FD() }

// Close implements lender.
func (w *wholeFile) Close() error {
	if !w.users.leave() {
		return nil
	}
	return w.d.Close()
}

// readLocal answers a read from the file's descriptor, and reports whether it
// could. It fills p if it returns no loan.
func (f *File) readLocal(p []byte, off int64, lend lending) (*Loan, bool) {
	w := f.local.Load()
	if w == nil {
		if w = f.known(); w == nil {
			return nil, false
		}
	}
	if lend == lendAll && len(p) >= placeWorth && w.users.join() {
		w.d.Count(int64(len(p)))
		return &Loan{from: w, off: w.d.Base + off}, true
	}
	err := w.d.readAt(p, off)
	if err == nil {
		return nil, true
	}
	if !errors.Is(err, os.ErrClosed) { // else the file was closed under this read
		f.c.descriptors.broken(w.d, err)
		f.leaveLocal()
	}
	return nil, false
}

// known takes the descriptor of the version that is there, when the file is
// read for the first time, or the first time since it was asked for one.
func (f *File) known() *wholeFile {
	if f.looked.Load() || f.looked.Swap(true) {
		return nil
	}
	if d := f.c.descriptors.known(f.entry.FileID); d != nil {
		f.readFrom(d)
	}
	return f.local.Load()
}

// seekLocal asks for a descriptor after n bytes came from a worker, beside the
// reads, which never wait for it. A file that is read whole at once is not
// worth the question, unless it is read again.
func (f *File) seekLocal(n int64) {
	again := f.copied.Swap(true)
	if n == f.entry.Size && !again || f.remote.ServedBy() == "" || f.local.Load() != nil {
		return
	}
	if !f.c.descriptors.worthAsking(f.entry.FileID) || f.asking.Swap(true) {
		return
	}
	if !f.c.background(f.findLocal) {
		f.asking.Store(false)
	}
}

func (f *File) findLocal(ctx context.Context) {
	defer f.asking.Store(false)
	if d, err := f.Descriptor(ctx); err == nil { // a failure is remembered, and the worker goes on to serve
		f.readFrom(d)
	}
}

// UseDescriptor has the reads of f use d, which came from Descriptor, from now
// on. It takes d over: f closes it. Reads look for a descriptor by themselves,
// beside what they do; this is for who would rather wait for it.
func (f *File) UseDescriptor(d *Descriptor) {
	if d.shared.id != f.entry.FileID || d.closed.Load() { // of another version, or not the caller's any more
		_ = d.Close() // was only read
		return
	}
	f.readFrom(d)
}

// readFrom lets the reads use d, unless they have a descriptor already.
func (f *File) readFrom(d *Descriptor) {
	w := &wholeFile{d: d}
	w.users.begin()
	if !f.local.CompareAndSwap(nil, w) {
		_ = w.Close() // was not used
	}
	if f.closed.Load() {
		f.leaveLocal()
	}
}

// leaveLocal gives the descriptor back; reads that use it end as if it were
// there.
func (f *File) leaveLocal() {
	if w := f.local.Swap(nil); w != nil {
		_ = w.Close() // was only read
	}
}
