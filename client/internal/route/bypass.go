package route

import (
	"errors"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

const (
	// The keeper is bypassed while it declines bypassAfter small files for each that it has or wants.
	bypassAfter = 16
	// maxExempt bounds the files for which it is asked even then.
	maxExempt = 4096
)

// bypass saves readers of small files the question whether this host keeps a copy. In a shuffled epoch the
// answer is nearly always no, and costs a round trip. The answers to reports tell when that changes. It
// is safe for concurrent use.
type bypass struct {
	declines atomic.Int64 // lately, less bypassAfter for each other answer; a race may lose one
	exempt   *lru.Cache[block.FileID, struct{}]
}

func newBypass() *bypass {
	exempt, _ := lru.New[block.FileID, struct{}](maxExempt) // fails only for a size below one
	return &bypass{exempt: exempt}
}

// note enters an answer of a keeper.
func (b *bypass) note(t *block.Ticket, declined bool) {
	switch {
	case t.Length > smallFile:
	case declined:
		b.declines.Store(min(b.declines.Load()+1, 2*bypassAfter))
		b.exempt.Remove(t.FileID)
	default:
		b.declines.Store(max(b.declines.Load()-bypassAfter, 0))
		b.exempt.Add(t.FileID, struct{}{})
	}
}

// notePassed is note for a request for a descriptor.
func (b *bypass) notePassed(t *block.Ticket, p blockio.Passed) {
	b.note(t, errors.Is(p.Err, errs.NoSpace))
}

// skips reports whether a keeper that does not own the file is not worth asking.
func (b *bypass) skips(t *block.Ticket) bool {
	return t.Length <= smallFile && b.declines.Load() >= bypassAfter && !b.exempt.Contains(t.FileID)
}

// bypassesKeeper reports whether the reads go to the owner at once.
func (f *Reader) bypassesKeeper() bool {
	if !f.router.bypass.skips(f.Ticket()) {
		return false
	}
	w, _ := f.firstWorker(true)
	return w.replica
}
