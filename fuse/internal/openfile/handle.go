package openfile

import (
	"errors"
	"sync"
	"sync/atomic"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/locktable"
	"millrace/internal/errs"
)

// Handle is an open descriptor of the kernel. Each kind of node embeds it in a type that implements Ops,
// and sets the fields before it hands the descriptor over.
type Handle struct {
	Ops Ops

	File File  // the version that Table.Read reads; nil if the bytes come from elsewhere
	Size int64 // of that version

	Writes  bool
	Flushes bool // each close sends a FLUSH
	Direct  bool // a reader bypasses the page cache, as all writers do
	// DropPages says that the kernel may have other pages than the version's.
	DropPages bool
	// EmptiedBy is the process that made or emptied the file, by this open or one before it; else 0.
	EmptiedBy uint32
	Opener    uint32 // the thread

	Locks atomic.Pointer[locktable.File] // set by its first request for a lock

	local local
	head  head

	lent  sync.RWMutex // read-locked while Table.Matching yields it
	ended bool

	record atomic.Uint32 // a ledger.Slot
}

// End releases a descriptor that the kernel has closed.
func (h *Handle) End() {
	h.lent.Lock()
	h.ended = true
	h.lent.Unlock()
	h.Ops.Release()
}

// Ops is what the kinds of nodes do differently with an open file.
type Ops interface {
	ReadOps
	WriteOps
	LockOps

	// Path names the file in the namespace.
	Path() string
	// Fsync commits what anybody has written, also if this descriptor only reads.
	Fsync() gofuse.Status
	// Record enters the open node into the ledger.
	Record() Place
	// Release ends the descriptor. The last writer's commits what is left.
	Release()
}

// ReadOps say which bytes a descriptor reads.
type ReadOps interface {
	Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status)
	// Refresh has the kernel's pages show what Read would return.
	Refresh()
	// VersionGone is called when Table.Read finds that. It reports whether the READ will be repeated.
	VersionGone() (repeated bool)
}

// WriteOps are called only for a Handle that writes.
type WriteOps interface {
	// Write may be short if space runs out.
	Write(in *gofuse.WriteIn, data []byte) (int, gofuse.Status)
	Fallocate(in *gofuse.FallocateIn) gofuse.Status
	// Flush comes with the close of each copy of a descriptor: also when a shell has
	// redirected its output, or a child starts another program. So it commits only for a
	// process that has written, or that leaves the file empty. It reports a failure to every
	// process: the writer may have been a child, whose exit drops the errors of its closes.
	Flush(in *gofuse.FlushIn) gofuse.Status
}

// NextWithoutHoles returns where the data or the hole of an lseek(2) begins in a file that has no holes.
func NextWithoutHoles(in *gofuse.LseekIn, size int64) int64 {
	if in.Whence == unix.SEEK_HOLE {
		return size
	}
	return int64(in.Offset)
}

// LockOps say which file a descriptor locks, and let it see what the last holder wrote.
type LockOps interface {
	LockKey() locktable.Key
	// JoinLocks returns the locks of the file, which the caller leaves in the end.
	JoinLocks() (*locktable.File, error)
	// MoveToNewest follows the grant of a lock. It is ErrOldVersion if the descriptor would go on reading old bytes,
	// and LockMoved for ErrMoved.
	MoveToNewest() gofuse.Status
	// CommitToUnlock is Fsync, after whose failure those changes are never committed.
	CommitToUnlock() gofuse.Status
}

// ErrOldVersion refuses a lock to a descriptor that cannot move to the newest version.
var ErrOldVersion error = errs.E(errs.Stale, "", "", errors.New("the descriptor reads an older version of the file than the lock is for")).
	WithHint("open the file again, or for writing")

// ErrMoved refuses a lock to a descriptor whose file others may be locking by another path.
var ErrMoved error = errs.E(errs.Stale, "", "", errors.New("the file was renamed or removed on another host after it was opened")).
	WithHint("open the file again")

// LockMoved is ESTALE for all programs, while flock(1) is spared that of ErrOldVersion.
const LockMoved = gofuse.ENOENT
