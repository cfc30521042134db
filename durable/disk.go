package durable

import (
	"errors"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// writeErrors returns a function that reports whether the kernel has failed to write any
// page of f. Local file systems tell that to whoever waits for a range, however short,
// and nothing has to be written for it. Others, such as an overlay, tell it to a sync.
func writeErrors(f vfs.File) func() error {
	var st unix.Statfs_t
	file, ok := vfs.OSFile(f)
	if !ok || unix.Fstatfs(int(file.Fd()), &st) != nil {
		return f.Sync
	}
	switch st.Type {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		return func() error { return unix.SyncFileRange(int(file.Fd()), 0, 1, unix.SYNC_FILE_RANGE_WAIT_BEFORE) }
	default:
		return f.Sync
	}
}

func full(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// diskError gives an error of the file system its kind.
func (s *Store) diskError(err error) error {
	if full(err) {
		return errs.E(errs.NoSpace, "keep a draft in", s.cfg.Dir, err).WithHint("free space on that disk, or set worker.drafts_dir")
	}
	return errs.E(errs.Unavailable, "keep a draft in", s.cfg.Dir, err)
}
