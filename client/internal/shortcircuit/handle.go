package shortcircuit

import (
	"fmt"
	"os"

	"millrace/block"
)

// Handle is one use of a shared descriptor. It must be released exactly once.
type Handle struct {
	shared *sharedFile
	fresh  bool
}

// ID returns the file ID of the version.
func (h Handle) ID() block.FileID { return h.shared.id }

// Extent returns the local file, and which of its bytes are the version.
func (h Handle) Extent() (file *os.File, base, length int64) {
	return h.shared.file, h.shared.base, h.shared.length
}

// IsRecalled reports whether the worker wants the descriptor back.
func (h Handle) IsRecalled() bool { return h.shared.recalled.Load() }

// IsFresh reports whether this is the first use of the descriptor.
func (h Handle) IsFresh() bool { return h.fresh }

// Count adds n to Cache.BytesRead.
func (h Handle) Count(n int64) { h.shared.cache.bytes.Add(n) }

// ReadAt fills p from the version's bytes at off, and counts them.
func (h Handle) ReadAt(p []byte, off int64) error {
	n, err := h.shared.file.ReadAt(p, h.shared.base+off)
	if n < len(p) {
		return fmt.Errorf("%d of %d bytes at %d of a cached file: %w", n, len(p), off, err)
	}
	h.Count(int64(n))
	return nil
}

// Release ends the use.
func (h Handle) Release() error { return h.shared.cache.release(h.shared) }
