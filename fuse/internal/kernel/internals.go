package kernel

import (
	"os"
	"reflect"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// What go-fuse does not export. Any test of a mount or a remount fails if an upgrade moves these fields.

func field[T any](s *gofuse.Server, path ...string) *T {
	v := reflect.ValueOf(s)
	for _, name := range path {
		v = v.Elem().FieldByName(name)
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Interface().(*T)
}

// DeviceOf returns that of a server.
func DeviceOf(s *gofuse.Server) Device { return Device{*field[*os.File](s, "fuseFD", "file")} }

// stopReading lets no further read begin. Else none may ever fail: go-fuse answers the INTERRUPT of a request that
// was left unanswered with EAGAIN, and the kernel repeats it at once.
func stopReading(s *gofuse.Server) {
	mu := field[sync.Mutex](s, "fuseFD", "reqMu")
	mu.Lock()
	defer mu.Unlock()
	*field[int](s, "maxReaders") = -1
}

// Prefault touches the start of each new buffer for requests. A thread that is being killed may still read one, and
// the kernel handles no page fault for it. That request would fail instead of being resent, and with a RELEASE a lock
// would stay for good. It is called before the server runs.
func Prefault(s *gofuse.Server) {
	pool := field[sync.Pool](s, "readPool")
	allocate := pool.New
	*pool = sync.Pool{New: func() any {
		b := allocate().([]byte)
		clear(b[:unix.PathMax])
		return b
	}}
}
