package client

import (
	"context"
	"errors"
	"math"
	"os"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/client/internal/route"
	"millrace/internal/errs"
)

// placeWorth is from how many bytes on a read is worth being left in a local
// file: the copies that it saves are more than what it costs to splice or send
// from there, and to keep the file from being evicted.
const placeWorth = 64 << 10

// smallFile is the longest file whose partial descriptor is not worth a request.
const smallFile = 1 << 20

// Filling is a descriptor of the local file into which a worker of this host
// fetches a version, so that bytes may be missing. Reads with its mark are told
// which are there, and those stay for as long as it is open.
type Filling struct {
	file   *os.File
	base   int64
	length int64
	worker block.WorkerID
	mark   uint64
	of     *descriptors

	users users
	used  atomic.Int64 // when a read last used it, by the client's clock
}

// FD returns the number of the descriptor, good until Close.
func (d *Filling) FD() int { return int(d.file.Fd()) }

// Extent says which bytes of the local file are the version.
func (d *Filling) Extent() (base, length int64) { return d.base, d.length }

// IsFresh is false: the file's worker is asked for each read.
func (d *Filling) IsFresh() bool { return false }

// Count does nothing: the worker counts what it tells of.
func (d *Filling) Count(int64) {}

// Close ends one use. It is called once for each.
func (d *Filling) Close() error {
	if !d.users.leave() {
		return nil
	}
	d.of.giveBack(d)
	return d.file.Close()
}

// ReadInPlace is ReadOrLend for who wants to know of files that still fill
// alone: if d is not nil, the n bytes at off of the version are in it, and p was
// not filled. It may lack bytes that no read told of. The caller closes it.
func (f *File) ReadInPlace(ctx context.Context, p []byte, off int64) (n int, d *Filling, err error) {
	n, l, err := f.read(ctx, p, off, lendFilling)
	if l != nil {
		d, _ = l.from.(*Filling) // its use goes on
	}
	return n, d, err
}

// placePiece fills p with bytes of one block, or lends the local file that has
// them.
func (f *File) placePiece(ctx context.Context, until time.Time, p []byte, off int64, lend lending) (*Loan, error) {
	r := route.Piece{Block: uint32(f.entry.geometry().BlockOf(off)), Offset: off, Buf: p}
	var in *Filling
	if len(p) >= placeWorth {
		in = f.useFilling()
	}
	if in != nil {
		r.Worker, r.Mark = in.worker, in.mark
	}
	err := f.remote.ReadPiece(ctx, until, &r)
	inPlace := r.InPlace
	if err == nil && inPlace && lend != lendNothing {
		return &Loan{from: in, off: in.base + off}, nil
	}
	if in != nil {
		defer in.Close() // was only read
	}
	if err != nil || !inPlace {
		return nil, err
	}
	if n, _ := in.file.ReadAt(p, in.base+off); n == len(p) {
		return nil, nil //nolint:nilnil // p is filled
	}
	r.Worker, r.InPlace = "", false // the disk fails: the worker finds out
	return nil, f.remote.ReadPiece(ctx, until, &r)
}

// useFilling returns the local file with one use more; nil if there is none.
func (f *File) useFilling() *Filling {
	d := f.filling.Load()
	if d == nil || !d.users.join() {
		return nil
	}
	d.used.Store(d.of.now())
	return d
}

// seekFilling asks for the local file after n bytes came from a worker of this
// host, beside the reads. A small file is not worth the question.
func (f *File) seekFilling(n int) {
	if n < placeWorth || f.entry.Size <= smallFile || f.filling.Load() != nil || f.local.Load() != nil {
		return
	}
	worker := f.remote.ServedBy()
	if worker == "" {
		return
	}
	now, ask := f.c.descriptors.now(), f.askFilling.Load()
	if now < ask || !f.askFilling.CompareAndSwap(ask, math.MaxInt64) { // one question at a time
		return
	}
	if !f.c.background(func(ctx context.Context) {
		again := f.findFilling(ctx, worker)
		f.askFilling.Store(f.c.descriptors.now() + int64(again))
	}) {
		f.askFilling.Store(now + int64(askAgain))
	}
}

// findFilling asks the worker, and returns when to ask again for what it refuses.
func (f *File) findFilling(ctx context.Context, w block.WorkerID) (again time.Duration) {
	s := f.c.descriptors
	d := &Filling{of: s, worker: w, length: f.entry.Size}
	if ok, soon := s.lend(d, f); soon {
		return 0
	} else if !ok {
		return askAgainLate
	}
	within, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var err error
	d.file, d.base, d.mark, err = f.remote.PartialDescriptor(within, w)
	if err != nil {
		s.giveBack(d)
		if errors.Is(err, errs.Unsupported) {
			return askAgainLate
		}
		return askAgain
	}
	d.users.begin()
	d.used.Store(s.now())
	if !f.filling.CompareAndSwap(nil, d) {
		_ = d.Close() // was not used
	}
	if f.closed.Load() {
		f.leaveFilling()
	}
	return askAgain
}

// leaveFilling gives the local file back; reads that use it end as if it were
// there.
func (f *File) leaveFilling() {
	if d := f.filling.Swap(nil); d != nil {
		_ = d.Close() // was only read
	}
}

// lend takes the place of a descriptor that s does not share, of one File;
// giveBack must follow if ok is true. If soon is, there is none because of questions
// under way, which may bring nothing: that of this very File, for one.
func (s *descriptors) lend(d *Filling, f *File) (ok, soon bool) {
	if s.limit == 0 {
		return false, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !s.makeRoom() {
		return false, !s.closed && s.asked > len(s.lent)
	}
	s.asked++
	s.lent[d] = f
	return true, false
}

func (s *descriptors) giveBack(d *Filling) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked--
	delete(s.lent, d)
}

// endLoans closes the local files of Files that have not read by them for a
// while: as long as they are open, nothing of them can be evicted.
func (s *descriptors) endLoans(now int64) {
	for _, f := range s.idleLoans(now) {
		f.leaveFilling()
	}
}

func (s *descriptors) idleLoans(now int64) (idle []*File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for d, f := range s.lent {
		if f.filling.Load() == d && now-d.used.Load() >= int64(descriptorIdle) {
			idle = append(idle, f)
		}
	}
	return idle
}
