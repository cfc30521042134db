package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/writebuf"
	"millrace/internal/errs"
	"millrace/internal/size"
)

// Writer is a file that is being written. Others see nothing of it before Sync or Close,
// and then all. After a failed write or commit every call fails, and nothing is
// committed any more. It is safe for concurrent use, and must be ended by Close, CloseAs,
// Abort or Abandon. On native and write-back paths it continues through another worker if its own fails.
type Writer struct {
	c           *Client
	user        string // whose share of the limits it takes
	mount       uint64
	inode       uint64          // 0 for a writer by path
	provisional bool            // it has made that inode
	life        context.Context //nolint:containedctx // io.Writer has no other place for it
	cancel      context.CancelFunc
	unwatch     func() bool

	size     atomic.Int64
	entry    atomic.Pointer[Entry]
	draft    atomic.Pointer[failover] // nil until something is sent
	reserved atomic.Pointer[reservation]
	aborted  atomic.Bool
	outgrown atomic.Bool

	mu         sync.Mutex
	err        error // why it has ended
	path       string
	o          WriteOptions
	held       *Entry     // by the session; may be nil
	inTree     bool       // the open has said so, and nothing was committed since
	treeTag    string     // see OpenWriteReply
	attr       AttrChange // for the next commit
	baseLength int64      // of the entry if the draft begins with its bytes, else 0
	depends    bool       // the next commit may replace no other version than the entry's
	changed    bool       // since the last commit
	appended   bool       // by Append, since the last commit
	edited     bool       // in a way that binds those to their offsets
	shortened  bool       // since the last commit
	nameless   bool
	postponed  bool          // see Postpone
	how        CommitOptions // of the commit that is under way
	rewrite    rewrite
	sequel     bool       // it has made all of the file, and has changed nothing that it had synced
	synced     int64      // the size at the last commit that a program has asked for
	refused    bool       // a commit of the draft has found no space
	fence      uint64     // of the next commit
	number     uint64     // of the last change that was sent
	jumps      int        // to other offsets, since the last commit
	filling    *chunk     // what is not sent yet; may be nil
	sent       *chunk     // the one before it, if the worker may not have it; only read after await
	sending    chan error // yields how that fared; nil if it is not under way
	resend     func() error
	paused     *pause // may be nil
}

// chunk is adjacent bytes that travel together.
type chunk struct {
	off  int64
	data []byte
	pool *writebuf.Pool // of data
}

func (k *chunk) end() int64 { return k.off + int64(len(k.data)) }

// Size returns the file's size. It never waits.
func (w *Writer) Size() int64 { return w.size.Load() }

// Entry returns the version that was committed last, or that was there at the open; nil
// if there is none. It never waits.
func (w *Writer) Entry() *Entry { return w.entry.Load() }

// Outgrown reports whether a file under write-back has turned out not to fit on the workers' disks. Each
// commit then stores all of it in the under-store. It never waits.
func (w *Writer) Outgrown() bool { return w.outgrown.Load() }

// Err returns why the writer has ended; nil while it can be used.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// Write appends p to the file, in one piece.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); err != nil {
		return 0, err
	}
	w.edited = true
	return w.writeAt(p, w.Size())
}

// Append is Write as with O_APPEND. If all changes since the last commit were made by it, and
// somebody else has replaced the file meanwhile, they are appended to that version instead of
// failing with ErrStale. A file that was removed is not brought back.
func (w *Writer) Append(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); err != nil {
		return 0, err
	}
	w.appended = true
	return w.writeAt(p, w.Size())
}

// WriteAt writes p at off. Gaps read as zeros.
func (w *Writer) WriteAt(p []byte, off int64) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); err != nil {
		return 0, err
	}
	w.edited = w.edited || w.inode == 0 || off > w.baseLength-int64(len(p)) // a tree takes changes of the base beside appends
	return w.writeAt(p, off)
}

func (w *Writer) writeAt(p []byte, off int64) (int, error) {
	if err := w.checkBounds(off, len(p)); err != nil {
		return 0, err
	}
	if w.isStuck() {
		if err := w.await(); err != nil {
			return 0, w.fail(err)
		}
	}
	if k := w.filling; k == nil || off < k.off || off > k.end() {
		w.jumps++
	}
	w.sequel = w.Size() == 0 || w.sequel && off >= w.synced
	for rest := p; len(rest) > 0; {
		if err := w.prepareChunk(off, len(rest)); err != nil {
			if !w.outlasts(err) {
				return 0, w.end(err)
			}
			return len(p) - len(rest), w.fail(err)
		}
		k, at := w.filling, int(off-w.filling.off)
		n := copy(k.data[at:cap(k.data)], rest)
		k.data = k.data[:max(len(k.data), at+n)]
		rest, off = rest[n:], off+int64(n)
		w.resize(max(w.Size(), off))
	}
	if w.isOfMount() && w.jumps >= maxJumps {
		return len(p), w.commitAs(CommitOptions{Unasked: true, Unclosed: true})
	}
	return len(p), nil
}

// prepareChunk sees to it that the chunk which is filled has space at off, if possible for n bytes.
func (w *Writer) prepareChunk(off int64, n int) error {
	if k := w.filling; k != nil {
		if off >= k.off && off <= k.end() {
			at := int(off - k.off)
			if k.data = k.pool.Grow(w.user, k.data, at+n); at < cap(k.data) {
				return nil
			}
			n = max(n, at) // the next one is likely to be filled too
		}
		if err := w.send(); err != nil {
			return err
		}
	}
	pool := w.c.writers.buffers
	if w.number >= largeAfter {
		pool = w.c.writers.large
	}
	w.filling = &chunk{off, pool.Grow(w.user, nil, n), pool}
	return nil
}

func (w *Writer) dropChunk() {
	w.release(w.filling)
	w.filling = nil
}

// release gives back the memory of a chunk, which may be nil.
func (w *Writer) release(k *chunk) {
	if k != nil {
		k.pool.Put(w.user, k.data)
	}
}

func (w *Writer) checkBounds(off int64, n int) error {
	switch {
	case off < 0:
		return errs.E(errs.Invalid, "write", w.path, fmt.Errorf("the offset %d is negative", off))
	case off > block.MaxWritten-int64(n):
		return errs.E(errs.Invalid, "write", w.path, fmt.Errorf("%w: at most %v can be written", syscall.EFBIG, size.Bytes(block.MaxWritten)))
	}
	return nil
}

// resize notes a change of the bytes.
func (w *Writer) resize(n int64) {
	w.size.Store(n)
	w.changed, w.attr.MTime = true, nil
}

// send starts the chunk that was filled on its way, when the one before it has arrived.
func (w *Writer) send() error {
	if err := w.await(); err != nil || w.filling == nil {
		return err
	}
	w.sent, w.filling = w.filling, nil
	w.transmit()
	return nil
}

// transmit starts the request for w.sent.
func (w *Writer) transmit() {
	w.number++
	d, r := w.request(api.DraftOp_DRAFT_OP_WRITE)
	k, sent := w.sent, make(chan error, 1)
	r.Offset, w.sending = k.off, sent
	send := func() error { return d.change(w.life, r, k.data, k.pool) }
	w.resend = send
	go func() { sent <- send() }() // await waits for it
}

// await returns when the worker has the chunk that was sent last. One that had found no space is sent again.
func (w *Writer) await() error {
	if w.isStuck() {
		w.transmit()
	}
	return w.receive()
}

// isStuck reports whether a chunk has found no space, and waits for another attempt.
func (w *Writer) isStuck() bool { return w.sent != nil && w.sending == nil }

// receive waits for the request that is under way, if any.
func (w *Writer) receive() error {
	sent := w.sending
	if w.sending = nil; sent == nil {
		return nil
	}
	began := time.Now()
	return w.conclude(step{w.resend, w.arrived}, <-sent, began)
}

// arrived enters the outcome of the request for w.sent.
func (w *Writer) arrived(err error) error {
	if w.resend = nil; err == nil {
		w.sent = nil
	} else if w.outlasts(err) {
		w.number--
	}
	return err
}

// flush returns when the worker has all that was written.
func (w *Writer) flush() error {
	err := w.send()
	if err == nil {
		err = w.receive()
	}
	return w.fail(err)
}

// flushWhatFits is flush for a call that can do without the chunks which find no space.
func (w *Writer) flushWhatFits() error {
	if !w.isStuck() {
		if err := w.flush(); w.paused != nil {
			return err
		}
	}
	return w.err
}

// ReadAt reads the file as it is now, with all that was written.
func (w *Writer) ReadAt(p []byte, off int64) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := cmp.Or(w.ready(), w.checkBounds(min(off, 0), 0)); err != nil {
		return 0, err
	}
	n := int(min(int64(len(p)), max(w.Size()-off, 0)))
	for done := 0; done < n; {
		data, err := w.read(off+int64(done), int64(min(n-done, blockio.MaxWriteData)))
		if err != nil {
			return done, err
		}
		done += copy(p[done:], data)
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// read returns n bytes of the file, which are no more than a chunk.
func (w *Writer) read(off, n int64) ([]byte, error) {
	if k := w.filling; k != nil && off >= k.off && off+n <= k.end() {
		return k.data[off-k.off:][:n], nil
	}
	if err := w.flushWhatFits(); err != nil {
		return nil, err
	}
	d, r := w.request(api.DraftOp_DRAFT_OP_READ)
	r.Offset, r.Length = off, n
	reply, err := d.read(w.life, r)
	switch got := int64(len(reply.GetData())); {
	case errors.Is(err, errs.NotFound):
		return nil, errs.E(errs.Stale, "read", w.path, errors.New("the file was removed"))
	case err == nil && got != n:
		return nil, errs.E(errs.Corrupt, "read", w.path, fmt.Errorf("%d bytes came, %d were asked for", got, n))
	case err != nil:
		return nil, errs.Wrap(err, "read", w.path)
	}
	for _, k := range []*chunk{w.sent, w.filling} { // which have found no space
		if k != nil && k.off < off+n && k.end() > off {
			copy(reply.GetData()[max(k.off-off, 0):], k.data[max(off-k.off, 0):])
		}
	}
	return reply.GetData(), nil
}

// Truncate sets the file's size.
func (w *Writer) Truncate(size int64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := cmp.Or(w.quiesce(), w.checkBounds(size, 0)); err != nil {
		return err
	}
	if size == 0 { // nothing of the old bytes is left, so the last close wins, unless the leader orders that
		w.depends, w.synced = w.rewrite.pending != nil, 0
		w.dropChunk()
	}
	if size == w.Size() {
		return nil
	}
	w.shortened = w.shortened || size < w.Size()
	w.edited, w.sequel = true, w.Size() == 0 || w.sequel && size >= w.synced
	if size > 0 || w.number > 0 || w.sent != nil {
		return w.fail(w.cutAt(size))
	}
	w.baseLength = 0
	w.resize(size)
	return nil
}

// cutAt has the worker truncate the draft. It takes that ahead of the chunks which have found no space.
func (w *Writer) cutAt(size int64) error {
	if err := w.flushWhatFits(); err != nil {
		return err
	}
	err := w.change(api.DraftOp_DRAFT_OP_TRUNCATE, size, nil)
	if err == nil && w.isStuck() { // a late duplicate of the refused chunk may have taken that number
		err = w.change(api.DraftOp_DRAFT_OP_TRUNCATE, size, nil)
	}
	if p := w.paused; p != nil { // it counts as made, so the writer cannot outlast its failure
		p.then = func(err error) error {
			if err != nil {
				return w.end(err)
			}
			return w.counted(nil)
		}
	} else if err != nil {
		return err
	}
	w.sent, w.filling = w.cutChunk(w.sent, size), w.cutChunk(w.filling, size)
	w.resize(size)
	return err
}

// cutChunk returns what a chunk has before an offset. Both may be nil.
func (w *Writer) cutChunk(k *chunk, off int64) *chunk {
	if k == nil || k.off >= off {
		w.release(k)
		return nil
	}
	k.data = k.data[:min(k.end(), off)-k.off]
	return k
}

// changeNow returns when the worker has a change and all before it. spare is the bytes of
// a write, which the worker takes only while it has ample space.
func (w *Writer) changeNow(op api.DraftOp, off int64, spare []byte) error {
	if err := w.flush(); err != nil {
		return err
	}
	return w.change(op, off, spare)
}

func (w *Writer) change(op api.DraftOp, off int64, spare []byte) error {
	d, r := w.request(op)
	r.Number, r.Offset, r.Spare = w.number+1, off, spare != nil
	return w.run(step{func() error { return d.change(w.life, r, spare, nil) }, w.counted})
}

// counted enters the outcome of a change.
func (w *Writer) counted(err error) error {
	if err == nil {
		w.number++
	}
	return err
}
