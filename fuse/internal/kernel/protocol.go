package kernel

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
)

// RootID is the node of the mount point.
const RootID = gofuse.FUSE_ROOT_ID

// Resent is set in the ID of a request that another process has read.
const Resent = 1 << 63

// MaxRead bounds one read of the kernel, in bytes. Linux has twice as much
// at most, but that does not fit into a pipe with its header, and is copied for
// half as much CPU time again than two halves are spliced for; reads through
// the client cost the same either way.
const MaxRead = 512 << 10

// MaxWrite bounds one write of the kernel, in bytes.
const MaxWrite = 1 << 20

// AttrGrace is how much longer attributes are valid than the name that they
// came with, so that it alone is asked for.
const AttrGrace = time.Second

// MaxNewName is the longest name that can be made, in bytes, as statfs(2) says.
const MaxNewName = 255

// Writes reports whether an open with those flags may change the file.
func Writes(flags uint32) bool {
	return flags&syscall.O_ACCMODE != syscall.O_RDONLY || flags&syscall.O_TRUNC != 0
}

// RenameMode translates the flags of renameat2(2).
func RenameMode(flags uint32) (mode client.RenameMode, known bool) {
	mode, known = map[uint32]client.RenameMode{
		0: client.RenameReplace, unix.RENAME_NOREPLACE: client.RenameNoReplace, unix.RENAME_EXCHANGE: client.RenameExchange,
	}[flags]
	return mode, known
}
