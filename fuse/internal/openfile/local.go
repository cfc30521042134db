package openfile

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"millrace/fuse/internal/packtime"
)

// LocalRetry is how long a file that was not wholly here is read through the
// client before its descriptor is asked for again.
const LocalRetry = time.Second

// local is about the local file of an open one: from when all of it is on this
// host, the client reads it there.
type local struct {
	found  atomic.Bool  // the client has it, and knows better from then on
	copied atomic.Bool  // it cannot be spliced
	ask    atomic.Int64 // not before that moment
}

// UseLocal sees to it that the client reads from the local file, and reports whether
// there is one. It does not ask if that was done a moment ago: the reads beside the
// one that asks do not wait.
func (t *Table) UseLocal(ctx context.Context, h *Handle) bool {
	l, p := &h.local, &t.Passthrough
	if l.found.Load() {
		return true
	}
	if !l.later(p.epoch, time.Now()) {
		return false
	}
	d, err := p.ask(ctx, h.File, false)
	if err != nil {
		return false // it is not here: the client knows where it is
	}
	if !holds(d, h.Size) {
		_ = d.Close() // nothing was written
		return false
	}
	h.File.UseDescriptor(d)
	l.found.Store(true)
	return true
}

// NotLocal notes that the local file was just asked for in vain.
func (t *Table) NotLocal(h *Handle) { h.local.later(t.Passthrough.epoch, time.Now()) }

// later puts off the next question, and reports whether it was time for one.
func (l *local) later(epoch packtime.Epoch, now time.Time) bool {
	ask := l.ask.Load()
	return int64(epoch.Moment(now)) >= ask && l.ask.CompareAndSwap(ask, int64(epoch.Moment(now.Add(LocalRetry))))
}

// holds reports whether the local file has all bytes of a version: a short
// one would be read as the file's end.
func holds(d Descriptor, size int64) bool {
	base, length := d.Extent()
	var st unix.Stat_t
	return length == size && unix.Fstat(d.FD(), &st) == nil && st.Size >= base+length
}
