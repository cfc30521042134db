package openfile

import (
	"errors"
	"os"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// replies are the results of reads, which are used again: a READ of the
// kernel costs no allocation of ours.
type replies struct {
	data sync.Pool // of *dataReply

	mu   sync.Mutex
	idle []*fileReply // whose pipes are empty
}

// dataReply hands bytes to the kernel that are in go-fuse's own buffer, or in a head.
type dataReply struct {
	of   *replies
	data [1][]byte
	head *headBuffer // that has data, if any
}

func (r *replies) of(data []byte) *dataReply {
	p, ok := r.data.Get().(*dataReply)
	if !ok {
		p = &dataReply{of: r}
	}
	p.data[0] = data
	return p
}

// Bytes implements gofuse.ReadResult.
func (p *dataReply) Bytes([]byte) ([]byte, gofuse.Status) { return p.data[0], gofuse.OK }

// Size implements gofuse.ReadResult.
func (p *dataReply) Size() int { return len(p.data[0]) }

// Slices has go-fuse write the bytes as they are, not through a pipe.
func (p *dataReply) Slices() ([][]byte, gofuse.Status) { return p.data[:], gofuse.OK }

// Done implements gofuse.ReadResult.
func (p *dataReply) Done() {
	p.head.release()
	p.data[0], p.head = nil, nil
	p.of.data.Put(p)
}

// MinSpliced is the shortest read that is spliced. For shorter ones, the calls that a
// pipe takes cost more than the second copy.
const MinSpliced = 64 << 10

// fileReply hands bytes to the kernel that come from a local file: go-fuse
// splices them out of a pipe, so that they are copied once. They are in the
// pipe before the kernel hears of them, since splicing may bring less than it
// should: from a disk that fails behind the first pages, or from a file that
// lost its end. The kernel would take a short answer for the end of the file.
type fileReply struct {
	of    *replies
	r, w  int // the pipe
	room  int // of the pipe, in bytes
	size  int
	extra [1]byte

	// For when go-fuse cannot splice.
	files *Table
	open  *Handle
	off   int64 // in the open file

	// What is in use until the bytes have left: the pipe refers to the memory of the
	// local file, whose space the worker may use again behind the loan.
	lent Loan
	user User // may be nil
}

// maxIdlePipes bounds the pipes that are kept for later reads.
const maxIdlePipes = 16

// ofLoan returns size bytes at off of h, which were lent; nil if they cannot be
// spliced, or could not be read. If it is not, it releases the loan.
func (r *replies) ofLoan(t *Table, h *Handle, lent Loan, off, size int64) *fileReply {
	at := lent.Offset()
	if at%int64(os.Getpagesize()) != 0 {
		h.local.copied.Store(true)
		return nil
	}
	p := r.pipe()
	if p == nil || !p.grow(int(size)) {
		h.local.copied.Store(true)
		p.close()
		return nil
	}
	if p.size = int(size); !p.load(lent.FD(), at) {
		p.close()
		return nil
	}
	p.files, p.open, p.off, p.lent = t, h, off, lent
	return p
}

// pipe returns a reply whose pipe is empty; nil if there can be none.
func (r *replies) pipe() *fileReply {
	r.mu.Lock()
	if n := len(r.idle); n > 0 {
		p := r.idle[n-1]
		r.idle = r.idle[:n-1]
		r.mu.Unlock()
		return p
	}
	r.mu.Unlock()
	var fds [2]int
	if unix.Pipe2(fds[:], unix.O_CLOEXEC|unix.O_NONBLOCK) != nil {
		return nil
	}
	return &fileReply{of: r, r: fds[0], w: fds[1]}
}

// close closes the pipes that are kept. No READ may be under way.
func (r *replies) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.idle {
		p.close()
	}
	r.idle = nil
}

func (p *fileReply) close() {
	if p != nil {
		_, _ = unix.Close(p.r), unix.Close(p.w) // a pipe
	}
}

// grow makes room for n bytes that begin at a page's start.
func (p *fileReply) grow(n int) bool {
	if p.room < n {
		p.room, _ = unix.FcntlInt(uintptr(p.w), unix.F_SETPIPE_SZ, n) // -1 if it is not allowed
	}
	return p.room >= n
}

// load fills the pipe with what fd has at off; false if that are not all bytes.
func (p *fileReply) load(fd int, off int64) bool {
	for {
		at := off
		n, err := unix.Splice(fd, &at, p.w, nil, p.size, 0)
		if !errors.Is(err, unix.EINTR) {
			return err == nil && n == int64(p.size)
		}
	}
}

// Stateful says where the bytes are.
func (p *fileReply) Stateful() (fd uintptr, size int) { return uintptr(p.r), p.size }

// Size implements gofuse.ReadResult.
func (p *fileReply) Size() int { return p.size }

// Bytes implements gofuse.ReadResult: it is asked when splicing failed.
func (p *fileReply) Bytes(buf []byte) ([]byte, gofuse.Status) {
	buf = buf[:p.size]
	p.open.local.copied.Store(true)
	ctx, cancel := p.files.req.Begin()
	defer cancel()
	return p.files.readAt(ctx, p.open, buf, p.off)
}

// Done implements gofuse.ReadResult.
func (p *fileReply) Done() {
	p.lent.Release()
	if p.user != nil {
		p.user.Done()
	}
	p.files, p.open, p.lent, p.user = nil, nil, nil, nil
	if _, err := unix.Read(p.r, p.extra[:]); !errors.Is(err, unix.EAGAIN) {
		p.close() // not all of it was taken
		return
	}
	r := p.of
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.idle) == maxIdlePipes {
		p.close()
		return
	}
	r.idle = append(r.idle, p)
}

// User keeps a handle open for a READ, where the kernel does not.
type User interface{ Done() }

// AfterReply calls u.Done when the result of Table.Read, which may be nil, needs its handle no more.
func AfterReply(res gofuse.ReadResult, u User) {
	if p, ok := res.(*fileReply); ok {
		p.user = u
	} else {
		u.Done()
	}
}
