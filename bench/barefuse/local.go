package barefuse

import (
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// local reads the files of a tree itself, or hands them to the kernel.
type local struct {
	*tree

	passthrough bool
	server      *gofuse.Server
	files       []openFile // by ID - 1
}

type openFile struct {
	mu      sync.Mutex
	fd      int
	backing int32
	opens   int
}

// Init implements gofuse.RawFileSystem.
func (l *local) Init(s *gofuse.Server) { l.server, l.files = s, make([]openFile, len(l.nodes)) }

// Open implements gofuse.RawFileSystem. All opens of a file share one
// descriptor and, with passthrough, one backing ID, as the kernel wants it.
func (l *local) Open(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := &l.files[in.NodeId-1]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.opens == 0 {
		fd, err := unix.Open(l.nodes[in.NodeId-1].path, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NOATIME, 0)
		if err != nil {
			return gofuse.ToStatus(err)
		}
		n.fd = fd
		if l.passthrough {
			id, errno := l.server.RegisterBackingFd(&gofuse.BackingMap{Fd: int32(fd)})
			if errno != 0 {
				_ = unix.Close(fd)
				return gofuse.Status(errno)
			}
			n.backing = id
		}
	}
	n.opens++
	if out.OpenFlags = gofuse.FOPEN_NOFLUSH; l.passthrough {
		out.OpenFlags |= gofuse.FOPEN_PASSTHROUGH
		out.BackingID = n.backing
	}
	return gofuse.OK
}

// Read implements gofuse.RawFileSystem.
func (l *local) Read(_ <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	k, err := unix.Pread(l.files[in.NodeId-1].fd, buf, int64(in.Offset))
	if err != nil {
		return nil, gofuse.ToStatus(err)
	}
	return gofuse.ReadResultData(buf[:k]), gofuse.OK
}

// Release implements gofuse.RawFileSystem.
func (l *local) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	n := &l.files[in.NodeId-1]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.opens--; n.opens > 0 {
		return
	}
	if l.passthrough {
		_ = l.server.UnregisterBackingFd(n.backing)
	}
	_ = unix.Close(n.fd)
}
