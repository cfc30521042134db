package kernel

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// Server is what a mount asks of the kernel. *gofuse.Server implements it.
type Server interface {
	RegisterBackingFd(m *gofuse.BackingMap) (int32, syscall.Errno)
	UnregisterBackingFd(id int32) syscall.Errno
	EntryNotify(parent uint64, name string) gofuse.Status
	InodeNotify(node uint64, off, length int64) gofuse.Status
	InodeNotifyStoreCache(node uint64, off int64, data []byte) gofuse.Status
}

// Conn is the connection to the kernel. Its fields are set before the first request.
type Conn struct {
	Server
	Capabilities uint64
}

// Has reports whether the kernel has a capability, such as gofuse.CAP_PASSTHROUGH.
func (c *Conn) Has(capability uint64) bool { return c.Capabilities&capability != 0 }

// DropAttr has the kernel ask for a node's attributes when it needs them next.
func (c *Conn) DropAttr(id uint64) {
	_ = c.InodeNotify(id, -1, 0) // fails if the kernel has forgotten the node
}

// DropPages has the kernel drop all that it has of a node. It waits for the reads of those pages.
func (c *Conn) DropPages(id uint64) {
	_ = c.InodeNotify(id, 0, 0) // fails if the kernel has forgotten the node
}
