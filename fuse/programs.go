package fuse

import (
	"syscall"

	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

// What programs see of a mount, beside its files.

// The extended attributes of a mounted file; a directory has the path alone. They are
// read by these names, and listed where Config.ListXattrs says so.
const (
	XattrPath        = fileattr.XattrPath        // user.millrace.path: in the namespace
	XattrFileID      = fileattr.XattrFileID      // user.millrace.file_id: 32 hexadecimal digits
	XattrVersion     = fileattr.XattrVersion     // user.millrace.version: the version tag
	XattrCachedBytes = fileattr.XattrCachedBytes // user.millrace.cached_bytes: decimal, over all workers
	XattrWorkers     = fileattr.XattrWorkers     // user.millrace.workers: IDs of those that have cached bytes, by commas
	// XattrHeader is "user.millrace.header.". Followed by the name of a header in lower case, it is what S3
	// stores with an object, such as content-type or x-amz-meta-owner.
	XattrHeader = fileattr.XattrHeader
)

// Errno returns what a program that uses the mount sees of an error of that kind.
func Errno(kind errs.Kind) syscall.Errno { return kernel.Errno(kind) }
