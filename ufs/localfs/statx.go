package localfs

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
)

// fresh makes a stat bypass the attribute cache of a network file system. Other file systems
// ignore it.
const fresh = unix.AT_STATX_FORCE_SYNC

// shown is the mask of the attributes that statx is asked for.
const shown = unix.STATX_TYPE | unix.STATX_INO | unix.STATX_SIZE | unix.STATX_MTIME | unix.STATX_CTIME |
	unix.STATX_MODE | unix.STATX_UID | unix.STATX_GID | unix.STATX_NLINK

// attributes are the result of a stat.
type attributes struct {
	mode         uint32
	identity     identity
	size         int64
	mtime, ctime time.Time
	atime        time.Time // not asked for, since NFS would ask its server for it
	uid, gid     uint32
	links        uint32
}

// identity tells files and directories apart.
type identity struct{ device, inode uint64 }

// is reports whether the file is of a type, one of unix.S_IF*.
func (a attributes) is(kind uint32) bool { return a.mode&unix.S_IFMT == kind }

// tag returns the version tag.
func (a attributes) tag() string {
	return fmt.Sprintf("%x-%x-%x", a.identity.inode, a.ctime.UnixNano(), a.size)
}

func (a attributes) attr() *attr.Attr {
	return &attr.Attr{Mode: a.mode &^ unix.S_IFMT, UID: a.uid, GID: a.gid, ATime: a.atime, CTime: a.ctime}
}

// statAt returns the attributes of name in the open directory dir, or of what is open as dir if
// name is "". It follows no symbolic link and mounts nothing.
func statAt(dir int, name string, flags int) (attributes, error) {
	flags |= unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT
	if name == "" {
		flags |= unix.AT_EMPTY_PATH
	}
	var st unix.Statx_t
	err := uninterrupted(func() error { return unix.Statx(dir, name, flags, shown, &st) })
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) {
		return fstatAt(dir, name, flags&^fresh) // Linux before 4.11, or a filter of system calls that is as old
	}
	if err != nil {
		return attributes{}, err
	}
	return attributes{
		mode: uint32(st.Mode), size: int64(st.Size), links: st.Nlink,
		identity: identity{device: unix.Mkdev(st.Dev_major, st.Dev_minor), inode: st.Ino},
		mtime:    time.Unix(st.Mtime.Sec, int64(st.Mtime.Nsec)), ctime: time.Unix(st.Ctime.Sec, int64(st.Ctime.Nsec)),
		atime: time.Unix(st.Atime.Sec, int64(st.Atime.Nsec)), uid: st.Uid, gid: st.Gid,
	}, nil
}

// statFrom is statAt for name in an open directory, or for f itself if name is "".
func statFrom(f *os.File, name string, flags int) (a attributes, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return a, err
	}
	var statErr error
	err = raw.Control(func(fd uintptr) { a, statErr = statAt(int(fd), name, flags) })
	return a, errors.Join(err, statErr)
}

// fstatAt is statAt where the kernel knows no statx.
func fstatAt(dir int, name string, flags int) (attributes, error) {
	var st unix.Stat_t
	if err := uninterrupted(func() error { return unix.Fstatat(dir, name, &st, flags) }); err != nil {
		return attributes{}, err
	}
	return attributes{
		mode: st.Mode, size: st.Size, identity: identity{device: st.Dev, inode: st.Ino},
		mtime: time.Unix(st.Mtim.Unix()), ctime: time.Unix(st.Ctim.Unix()),
		atime: time.Unix(st.Atim.Unix()), uid: st.Uid, gid: st.Gid, links: uint32(st.Nlink),
	}, nil
}

// uninterrupted repeats a system call that a signal ended.
func uninterrupted(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
