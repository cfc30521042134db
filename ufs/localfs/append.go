package localfs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// errReplaceIt says that this process may replace a file, but not write to it.
var errReplaceIt = errors.New("the file cannot be opened for writing")

// appendTo appends in place, so that the file's other names, and the programs that have it open, keep the same file.
// The stamp comes last: a file that has it has all bytes.
func (s *Store) appendTo(ctx context.Context, t *tree, p place, d ufs.Draft, over string, tail *io.SectionReader) (info ufs.Info, err error) {
	err = locked(ctx, func() error {
		old, err := p.holds(over)
		if err != nil {
			return err
		}
		fd, err := unix.Openat(p.dir, p.name, unix.O_WRONLY|unix.O_APPEND|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.EACCES) || errors.Is(err, unix.ETXTBSY) {
			return errReplaceIt
		} else if err != nil {
			return err
		}
		file := os.NewFile(uintptr(fd), p.name)
		defer file.Close()
		written, err := io.CopyBuffer(struct{ io.Writer }{file}, tail, make([]byte, min(tail.Size()+1, copySize)))
		if err = cmp.Or(err, node(fd).apply(d.Attr, true), flush(fd)); err != nil {
			// Take the bytes back, unless another program's follow them.
			if now, _ := statAt(fd, "", fresh); now.size != old.size+written || file.Truncate(old.size) != nil {
				return backend.Unconfirmed(err)
			}
			return err
		}
		node(fd).stamp(d.ID)
		info, err = s.describeAt(t, p, d.Path, fresh)
		return err
	}, p)
	return info, err
}
