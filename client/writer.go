package client

import (
	"context"

	"millrace/block"
	"millrace/internal/errs"
)

// WriteOptions say how a file is opened for writing. With the zero value the file begins
// empty, and replaces whatever the path has when it is closed.
type WriteOptions struct {
	// Keep begins with the bytes that the file has, if there is one. Sync and Close are
	// ErrStale if somebody else has replaced them meanwhile. Write appends.
	Keep bool
	// Exclusive wants the name to be free, now and at the first commit: else ErrExists.
	// Until then the name is reserved against other exclusive writers.
	Exclusive bool
	// IfVersion is the Entry.Tag that the file must have at the first commit: else ErrStale.
	IfVersion string
	// Missing says that the caller has just found no such name in a directory that is
	// Writable. Unless Keep or Exclusive is set too, that saves the question to a master.
	Missing bool
	// Pieces says that the writer is going to be ended by CloseAs, so that nothing is
	// uploaded before.
	Pieces bool
	// Attr is set on the file, where the under-store keeps attributes.
	Attr AttrChange
	// Headers are kept by object stores: "content-type", "x-amz-meta-NAME" and their like,
	// in lower case.
	Headers map[string]string
}

// Writer is a file that is being written. Others see nothing of it before Sync or Close,
// and then all. After a failed write or commit every call fails, and nothing is
// committed any more. It is safe for concurrent use, and must be ended by Close, CloseAs
// or Abort.
type Writer struct{}

// Create begins a file that replaces whatever path has when it is closed.
func (c *Client) Create(ctx context.Context, path string) (*Writer, error) {
	return nil, errs.Unsupported
}

// OpenWriter opens a file for writing. ctx covers the writer's whole life: when it ends,
// what is not committed is discarded.
func (c *Client) OpenWriter(ctx context.Context, path string, o WriteOptions) (*Writer, error) {
	return nil, errs.Unsupported
}

// Write appends p to the file, in one piece.
func (w *Writer) Write(p []byte) (int, error) { return 0, errs.Unsupported }

// WriteAt writes p at off. Gaps read as zeros.
func (w *Writer) WriteAt(p []byte, off int64) (int, error) { return 0, errs.Unsupported }

// ReadAt reads the file as it is now, with all that was written.
func (w *Writer) ReadAt(p []byte, off int64) (int, error) { return 0, errs.Unsupported }

// Truncate sets the file's size.
func (w *Writer) Truncate(size int64) error { return errs.Unsupported }

// Size returns the file's size. It never waits.
func (w *Writer) Size() int64 { return 0 }

// SetAttr changes attributes: with the next commit if one is due, and else at once. A
// later write takes back a time of modification.
func (w *Writer) SetAttr(c AttrChange) error { return errs.Unsupported }

// Entry returns the version that was committed last, or that was there at the open; nil
// if there is none. It never waits.
func (w *Writer) Entry() *Entry { return nil }

// Sync commits the file if it has changed: it returns when the under-store has it.
func (w *Writer) Sync() error { return errs.Unsupported }

// Close commits as Sync does, and ends the writer.
func (w *Writer) Close() error { return errs.Unsupported }

// CloseAs commits a file that consists of up to 10,000 pieces of what was written, in
// their order, and ends the writer. The conditions Exclusive and IfVersion of o count
// in place of those of the open.
func (w *Writer) CloseAs(pieces []block.Extent, o WriteOptions) error { return errs.Unsupported }

// Abort discards what is not committed, and ends the writer. After Close it does nothing.
func (w *Writer) Abort() {}

// Rename commits the file and renames it. Later commits go to the new name.
func (w *Writer) Rename(to string, o RenameOptions) error { return errs.Unsupported }

// Moved tells the writer its path after a directory above it was renamed. The caller
// sees to it that no commit is under way from before that rename until now.
func (w *Writer) Moved(to string) {}

// Unlink has remove take the file's name away, by Client.Remove or by a rename over it.
// If that succeeds, the writer goes on without a name, and commits nothing. Up to 1 GiB
// of what the file had before stay readable.
func (w *Writer) Unlink(remove func() error) error { return errs.Unsupported }
