package fileattr

import (
	"slices"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
)

// The extended attributes that a mount makes up; package fuse describes them.
const (
	XattrPath        = "user.millrace.path"
	XattrFileID      = "user.millrace.file_id"
	XattrVersion     = "user.millrace.version"
	XattrCachedBytes = "user.millrace.cached_bytes"
	XattrWorkers     = "user.millrace.workers"
	XattrHeader      = "user.millrace.header."
)

// How the names of extended attributes begin. Beside ACLs, those of users alone are kept: the others
// are asked for by the kernel and by ls all the time, and would grant rights.
const (
	UserXattrs = "user."
	OwnXattrs  = "user.millrace."
)

// IsKept reports whether an extended attribute is one for the under-store.
func IsKept(name string) bool {
	return strings.HasPrefix(name, UserXattrs) && !strings.HasPrefix(name, OwnXattrs)
}

// XattrCondition translates the flags of setxattr(2).
func XattrCondition(flags uint32) client.XattrCondition {
	switch {
	case flags&unix.XATTR_CREATE != 0:
		return client.XattrsMissing
	case flags&unix.XATTR_REPLACE != 0:
		return client.XattrsPresent
	default:
		return client.XattrsAny
	}
}

// WorkersOf returns the value of XattrWorkers.
func WorkersOf(blocks []client.BlockLocation) string {
	var ids []string
	for _, b := range blocks {
		ids = append(ids, b.Workers...)
	}
	slices.Sort(ids)
	return strings.Join(slices.Compact(ids), ",")
}

// CopyOut follows the protocol of getxattr(2): a buffer that is too small
// learns the size.
func CopyOut(dest []byte, value string) (uint32, gofuse.Status) {
	if len(value) > len(dest) {
		return uint32(len(value)), gofuse.ERANGE
	}
	return uint32(copy(dest, value)), gofuse.OK
}
