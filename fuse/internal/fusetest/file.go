package fusetest

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

type file struct {
	f *Client
	e *client.Entry

	mu     sync.Mutex
	local  openfile.Descriptor // that reads use; nil if there is none
	failed bool                // it did not give its bytes once, and is not used any more
}

// ReadAtContext reads from a local file where there is one, as the SDK does.
func (f *file) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	if int64(len(p)) <= f.e.Size-off {
		if d := f.localFile(len(p)); d != nil {
			base, _ := d.Extent()
			if n, err := unix.Pread(d.FD(), p, base+off); err == nil && n == len(p) {
				return n, nil
			}
			f.mu.Lock()
			f.failed = true
			f.mu.Unlock()
		}
	}
	return f.readThrough(ctx, p, off)
}

// localFile returns what a read of n bytes uses; nil if there is nothing.
func (f *file) localFile(n int) openfile.Descriptor {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.local != nil && !f.failed:
		f.f.Counted.Add(int64(n))
		return f.local
	case f.f.filling != nil:
		f.f.Placed.Add(1)
		return f.f.filling
	default:
		return nil
	}
}

// UseDescriptor implements File.
func (f *file) UseDescriptor(d openfile.Descriptor) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.local != nil {
		_ = d.Close()
		return
	}
	f.local = d
}

func (*file) Metadata(context.Context, client.MetadataOptions) (map[string]string, error) {
	return map[string]string{}, nil
}

func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.local == nil {
		return nil
	}
	return f.local.Close()
}

// loan is of a descriptor that stays open for as long as the file.
type loan struct {
	of  *Client
	fd  int
	off int64
}

func (l *loan) FD() int { return l.fd }

func (l *loan) Offset() int64 { return l.off }

func (l *loan) Release() {
	l.of.Lent.Add(-1)
	l.of.loans.Put(l)
}

// ReadOrLend lends what a local file has, whatever its length.
func (f *file) ReadOrLend(ctx context.Context, p []byte, off int64) (int, openfile.Loan, error) {
	n := min(int64(len(p)), f.e.Size-off)
	if n > 0 {
		if d := f.localFile(int(n)); d != nil {
			l, ok := f.f.loans.Get().(*loan)
			if !ok {
				l = &loan{of: f.f}
			}
			base, _ := d.Extent()
			l.fd, l.off = d.FD(), base+off
			f.f.Lent.Add(1)
			if n < int64(len(p)) {
				return int(n), l, io.EOF
			}
			return int(n), l, nil
		}
	}
	got, err := f.readThrough(ctx, p, off)
	return got, nil, err
}

// readThrough is a read of a worker.
func (f *file) readThrough(ctx context.Context, p []byte, off int64) (int, error) {
	f.f.Reads.Add(1)
	f.f.BytesAsked.Add(int64(len(p)))
	f.f.Mu.Lock()
	gone, stall := f.f.Gone[f.e.FileID], f.f.Stall
	f.f.Mu.Unlock()
	if gone {
		return 0, errs.E(errs.Stale, "read", f.e.Path, nil)
	}
	if stall != nil {
		select {
		case <-stall:
		case <-ctx.Done():
			return 0, errs.E(errs.Canceled, "read", f.e.Path, ctx.Err())
		}
	}
	if off >= f.e.Size {
		return 0, io.EOF
	}
	n := min(int64(len(p)), f.e.Size-off)
	fill(p[:n], f.e.FileID, off)
	if n < int64(len(p)) {
		return int(n), io.EOF
	}
	return int(n), nil
}

// Silence is how long a silent worker is waited for.
const Silence = time.Second

// Descriptor gives a file in Client.Local, if that is set.
func (f *file) Descriptor(ctx context.Context, fill bool) (openfile.Descriptor, error) {
	f.f.Asked.Add(1)
	if fill {
		f.f.Filled.Add(1)
	}
	if f.f.Meanwhile != nil {
		f.f.Meanwhile()
	}
	f.f.Mu.Lock()
	dir, why, closed, silent := f.f.Local, f.f.NoLocal, f.f.Closed, f.f.Silent
	f.f.Mu.Unlock()
	if silent {
		bound, cancel := context.WithTimeout(ctx, Silence)
		defer cancel()
		<-bound.Done()
		return nil, errs.Wrap(bound.Err(), "open", f.e.Path)
	}
	if closed {
		return nil, errs.E(errs.Unsupported, "open", f.e.Path, nil)
	}
	if dir == "" || why != nil {
		return nil, errs.E(errs.NotCached, "open", f.e.Path, why)
	}
	return f.f.localFile(dir, f.e)
}

// localFile opens the bytes of a version below dir, which are made at first.
func (f *Client) localFile(dir string, e *client.Entry) (openfile.Descriptor, error) {
	f.making.Lock() // no one is to see a file that is written
	defer f.making.Unlock()
	name := filepath.Join(dir, e.FileID.String())
	file, err := os.OpenFile(name, f.LocalFlags, 0)
	if errors.Is(err, os.ErrNotExist) {
		b := make([]byte, f.Base+e.Size+f.Tail)
		fill(b[f.Base:][:e.Size], e.FileID, 0)
		if err := os.WriteFile(name, b, 0o600); err != nil {
			return nil, err
		}
		file, err = os.OpenFile(name, f.LocalFlags, 0)
	}
	if err != nil {
		return nil, err
	}
	f.Descriptors.Add(1)
	return &descriptor{file, f.Base, e.Size, &f.Descriptors}, nil
}

type descriptor struct {
	file         *os.File
	base, length int64
	open         *atomic.Int64
}

func (d *descriptor) FD() int { return int(d.file.Fd()) }

func (d *descriptor) Extent() (base, length int64) { return d.base, d.length }

func (d *descriptor) IsFresh() bool { return true }

func (d *descriptor) Close() error {
	d.open.Add(-1)
	return d.file.Close()
}

// fill makes up the bytes of a file at off.
func fill(p []byte, id block.FileID, off int64) {
	table := noise()
	at := (binary.LittleEndian.Uint64(id[:])>>1 + uint64(off)) % uint64(len(table))
	for ; len(p) > 0; at = 0 {
		p = p[copy(p, table[at:]):]
	}
}

// noise is what all files are made of. Its length is prime, so that no two pages of a file are alike.
var noise = sync.OnceValue(func() []byte { //nolint:gochecknoglobals // never changed
	b := make([]byte, 1_048_573)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
})
