package tier

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"millrace/internal/vfs"
)

// heldFiles are the files in held/. They have left the cache, but somebody may still have them
// open, so they stay charged until the kernel proves that nobody does.
type heldFiles struct {
	volume *volume
	names  atomic.Uint64 // numbers the files that no index knows

	mu   sync.Mutex
	list []heldFile
}

type heldFile struct {
	name  string
	bytes int64
}

func (h *heldFiles) nameOf(p *part) string {
	return filepath.Join(h.volume.root, heldDir, fmt.Sprintf("%s-%x", p.id, p.serial))
}

// moveIn takes the name in data/ from a part that is about to be forgotten, so that the same
// file can be cached anew. If that fails the file stays charged, and the next start finds it.
func (h *heldFiles) moveIn(p *part) {
	d := h.volume
	if err := d.fs.Rename(d.partName(p.id), h.nameOf(p)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.ioError("hold dropped file", err)
		d.unknown.Store(true)
		p.flags &^= partCreated
	}
}

// discard moves a file that no index knows to held/ and charges it.
func (h *heldFiles) discard(name string) error {
	d := h.volume
	fi, err := d.fs.Stat(name)
	if err != nil {
		return err
	}
	f := heldFile{filepath.Join(d.root, heldDir, fmt.Sprintf("%s-x%x", filepath.Base(name), h.names.Add(1))), vfs.Allocated(fi)}
	if err := d.fs.Rename(name, f.name); err != nil {
		return err
	}
	d.ledger.add(f.bytes, 1)
	d.ledger.hold(f.bytes)
	if !h.remove(f) {
		h.add(f)
	}
	return nil
}

// add leaves a charged file to sweep.
func (h *heldFiles) add(f heldFile) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = append(h.list, f)
}

// take empties the list and returns it.
func (h *heldFiles) take() []heldFile {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := h.list
	h.list = nil
	return list
}

// sweep removes the files that nobody has open any more.
func (h *heldFiles) sweep() {
	left := slices.DeleteFunc(h.take(), h.remove)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = append(left, h.list...)
}

// remove unlinks a file and frees its space, if the kernel proves that nobody has it open.
func (h *heldFiles) remove(held heldFile) bool {
	d := h.volume
	if d.failure() != nil {
		return false // found again when the directory is recovered
	}
	f, err := d.fs.OpenFile(held.name, os.O_RDWR, 0)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		d.ioError("open held file", err)
		return false
	default:
		if err = d.prove(f); err == nil {
			err = d.fs.Remove(held.name)
		}
		if closeErr := f.Close(); closeErr != nil {
			d.ioError("close held file", closeErr)
		}
		if err != nil {
			if !errors.Is(err, vfs.ErrShared) {
				d.ioError("remove held file", err)
			}
			return false
		}
	}
	d.ledger.hold(-held.bytes)
	d.ledger.free(held.bytes, 1)
	return true
}
