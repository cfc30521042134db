package openfile

import (
	"iter"
	"log/slog"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/packtime"
	"millrace/internal/ledger"
)

// Counter is told of the opens that programs get.
type Counter interface{ CountOpen(passthrough bool) }

// passedCounter is a Counter that also counts the lengths of files that are passed through.
type passedCounter interface{ CountPassed(length int64) }

// Table holds the open files of a mount, and reads them. It is safe for concurrent use.
type Table struct {
	kernel.Handles[*Handle]
	Passthrough Passthrough
	Spliced     Span           // the reads that are, by their lengths
	Ledger      *ledger.Ledger // may be nil

	writable bool // the mount
	client   Counter
	req      *kernel.Requests
	faults   *kernel.FaultLog
	log      *slog.Logger
	metrics  *metrics
	heads    headPool
	replies  replies

	wholeReaders wholeReaders
}

// NewTable returns an empty table with passthrough off.
func NewTable(c Counter, conn *kernel.Conn, req *kernel.Requests, faults *kernel.FaultLog, log *slog.Logger, writable bool) *Table {
	t := &Table{
		Passthrough: Passthrough{kernel: conn, log: log, epoch: packtime.NewEpoch()},
		Spliced:     Span{MinSpliced, kernel.MaxRead},
		writable:    writable, client: c, req: req, faults: faults, log: log, metrics: newMetrics(),
	}
	t.Passthrough.off.Store(new(SwitchedOff))
	return t
}

// HandOverReader answers an OPEN for reading.
func (t *Table) HandOverReader(h *Handle, b Backing, why Reason, out *gofuse.OpenOut) {
	t.CountOpen(b.IsSet(), why)
	switch {
	case b.IsSet():
		t.metrics.passedBytes.Add(float64(h.Size))
		out.OpenFlags, out.BackingID = gofuse.FOPEN_PASSTHROUGH, b.id
		if c, ok := t.client.(passedCounter); ok {
			c.CountPassed(h.Size)
		}
	case h.Direct:
		out.OpenFlags = gofuse.FOPEN_DIRECT_IO
	case h.DropPages:
		out.OpenFlags = 0
	default:
		out.OpenFlags = gofuse.FOPEN_KEEP_CACHE
	}
	h.Flushes = h.Flushes || t.writable && h.Size == 0 // it may well be a lock file
	if !h.Flushes {
		out.OpenFlags |= gofuse.FOPEN_NOFLUSH
	}
	out.Fh = t.Add(h)
}

// HandOverWriter answers an OPEN for writing. Past the page cache, each write arrives whole and says
// who made it.
func (t *Table) HandOverWriter(h *Handle, out *gofuse.OpenOut) {
	h.Writes, h.Flushes = true, true
	out.Fh, out.OpenFlags = t.Add(h), gofuse.FOPEN_DIRECT_IO
}

// Matching yields the open files that match, the newest first. None ends while the caller has it.
func (t *Table) Matching(match func(*Handle) bool) iter.Seq[*Handle] {
	return func(yield func(*Handle) bool) {
		for _, h := range t.All() {
			h.lent.RLock()
			more := h.ended || !match(h) || yield(h)
			if h.lent.RUnlock(); !more {
				return
			}
		}
	}
}

// CloseFile lets go of what a handle has opened to read.
func (t *Table) CloseFile(h *Handle) {
	if t.dropHead(h); h.File == nil {
		return
	}
	if err := h.File.Close(); err != nil {
		t.log.Debug("close", slog.String("path", h.Ops.Path()), slog.Any("error", err))
	}
}

// Close releases what the kernel left open when the mount was cut off.
func (t *Table) Close() {
	for _, h := range t.Drain() {
		h.End()
	}
	t.replies.close()
}
