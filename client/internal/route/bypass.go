package route

import (
	"errors"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/internal/errs"
)

const (
	// The keeper is bypassed once it has declined bypassAfter small files, less hitWorth for each that it has or wants.
	bypassAfter, hitWorth = 64, 16
	// Even then it is asked about every probeEvery-th file, and about the last maxExempt that it had or wanted.
	probeEvery, maxExempt = 16, 4096
)

// bypass saves readers of small files the question whether this host keeps a copy. In a shuffled epoch the
// answer is nearly always no, and costs a round trip. It is safe for concurrent use.
type bypass struct {
	declines atomic.Int64 // see bypassAfter; a race may lose one
	files    atomic.Int64 // that could be skipped
	exempt   *lru.Cache[block.FileID, struct{}]
}

func newBypass() *bypass {
	exempt, _ := lru.New[block.FileID, struct{}](maxExempt) // fails only for a size below one
	return &bypass{exempt: exempt}
}

// note enters a keeper's answer to a read, or to a request for a descriptor.
func (b *bypass) note(t *block.Ticket, err error) {
	switch {
	case t.Length > smallFile:
	case errors.Is(err, errs.NoSpace):
		b.declines.Store(min(b.declines.Load()+1, bypassAfter))
		b.exempt.Remove(t.FileID)
	case err == nil || errors.Is(err, errs.NotCached):
		b.declines.Store(max(b.declines.Load()-hitWorth, 0))
		b.exempt.Add(t.FileID, struct{}{})
	}
}

func (b *bypass) isOn() bool { return b.declines.Load() == bypassAfter }

// skips reports whether a keeper that does not own the file is not to be asked this time.
func (b *bypass) skips(t *block.Ticket) bool {
	return t.Length <= smallFile && b.isOn() && !b.exempt.Contains(t.FileID) && b.files.Add(1)%probeEvery != 0
}

// bypassesKeeper reports whether the reads go to the owner at once.
func (f *Reader) bypassesKeeper() bool {
	if f.size > smallFile || !f.router.bypass.isOn() {
		return false
	}
	w, _ := f.firstWorker(true)
	return w.replica && f.router.bypass.skips(f.Ticket())
}
