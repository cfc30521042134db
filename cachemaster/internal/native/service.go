package native

import (
	"context"
	"log/slog"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/dirlease"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/cachemaster/writeback"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Raft is what this package needs of the group; see replica.Replica.
type Raft interface {
	State() *fsm.State
	ApplyTree(context.Context, *api.TreeOp) (*api.TreeResult, error)
	Confirm(context.Context) error
	Leading() bool
}

// Trees reads the trees; see fsm.Store.
type Trees interface {
	Trees(read func(*tree.Tx) error) error
}

// Invalidations is what this package needs of invalidation.Service.
type Invalidations interface {
	Written(paths, trees []string)
	NewDirs(dirs []string)
	Hold(subscriber, p string, scope invalidation.Scope)
	AwaitHolders(ctx context.Context, writer string, paths, trees []string) error
}

// History is what this package needs of history.Guard.
type History interface {
	Await(context.Context) error
	Evidence() string
}

// Deps is what a service is given.
type Deps struct {
	Raft    Raft
	Store   Trees
	Members *members.Table
	Workers *members.Pool
	Modes   *modes.Guard
	History History
	// DirLeases has the read leases of mounts.
	DirLeases *dirlease.Table
	Secure    func() bool
	// Majority returns how many masters a commit needs.
	Majority func() int
	// Stored is told the path of each file that was committed by its name.
	Stored func(path string)
	// Invalidations is told what has changed under write-back, and in native under-stores while the
	// cluster has rules, which act on that. No answer about those is cached.
	Invalidations Invalidations
	// These are for write-back.
	Namespace *namespace.Namespace
	Stores    *namespace.Stores
	DirTime   func(*namespace.File) (time.Time, error)
	Uncover   func(context.Context, fsm.Mount) error
	// BackupKeep is for how long replicas that a backup names outlast their files.
	BackupKeep time.Duration
	// RepairBandwidth is upkeep.Deps.Bandwidth.
	RepairBandwidth int64
	Clock           await.Clock
	Log             *slog.Logger
}

// maxRemoved bounds Service.removed.
const maxRemoved = 16 << 10

// Service changes the trees. It is safe for concurrent use.
type Service struct {
	Deps

	// Upkeep has the copies of segments. The leader runs it beside Run.
	Upkeep *upkeep.Keeper
	// Uploader empties the trees of write-back into their under-stores. The leader runs it too.
	Uploader *writeback.Uploader

	leases leases
	disks  disks
	use    use
	// renaming is held while an under-store renames a directory below its tree.
	renaming *semaphore.Weighted
	waiters  lockWaiters
	// removed has the paths that were removed or renamed last under write-back; see checkFlushed.
	removed *lru.Cache[string, struct{}]
	// unnamed has those under write-through; see wasRemoved.
	unnamed *lru.Cache[string, unnaming]
	// switching is held by a switch to write-back, and shared by those who set locks by path.
	switching sync.RWMutex
}

// New makes a service, and starts nothing.
func New(d Deps) *Service {
	s := &Service{Deps: d, waiters: newLockWaiters(), renaming: semaphore.NewWeighted(1)}
	s.removed, _ = lru.New[string, struct{}](maxRemoved) // the size is positive
	s.unnamed, _ = lru.New[string, unnaming](maxUnnamed)
	s.Upkeep, s.Uploader = s.newKeeper(), s.newUploader()
	return s
}

// Server offers a Service by gRPC.
type Server struct {
	api.UnimplementedTreeServiceServer
	api.UnimplementedSessionServiceServer
	api.UnimplementedSegmentServiceServer
	api.UnimplementedLockServiceServer
	api.UnimplementedPendingServiceServer
	*Service

	// Entry describes a file to clients.
	Entry func(ctx context.Context, f *namespace.File, withTicket bool) (*api.Entry, error)
}

// read calls f with trees that have all changes which were confirmed before the call.
func (s *Service) read(ctx context.Context, f func(*tree.Tx) error) error {
	if err := s.Raft.Confirm(ctx); err != nil {
		return err
	}
	return s.Store.Trees(f)
}

// prepare is read for the checks before a change. Its commit confirms the leader, so only a
// refusal has to.
func (s *Service) prepare(ctx context.Context, f func(*tree.Tx) error) error {
	if s.Store.Trees(f) == nil {
		return nil
	}
	return s.read(ctx, f)
}

// mount returns the under-store of a volume.
func (s *Service) mount(volume uint64) (fsm.Mount, error) {
	m, _ := s.Raft.State().MountByID(volume)
	if m.Tree() == nil {
		return m, errs.Errorf(errs.Stale, "the under-store is not bound any more, or has no tree any more")
	}
	return m, nil
}

func (s *Service) writableMount(volume uint64) (fsm.Mount, error) {
	m, err := s.mount(volume)
	if err == nil && !ufs.Writable(m.Options) {
		err = errs.Errorf(errs.ReadOnly, "the under-store at %s is read-only", m.Path).WithHint("its option write=through allows writing")
	}
	return m, err
}

// apply commits an operation in a mount, or in none. A refusal by the trees is an error.
func (s *Service) apply(ctx context.Context, m fsm.Mount, op *api.TreeOp) (*api.TreeResult, error) {
	if err := s.checkModes(ctx, m, op); err != nil {
		return nil, err
	}
	if err := admitUpload(m, op.GetCommit()); err != nil {
		return nil, err
	}
	quota, _ := ufs.ParseQuota(m.Options) // it was checked when it was set
	op.Volume, op.TimeNs, op.QuotaBytes, op.QuotaInodes = m.ID, s.Clock.Now().UnixNano(), quota.Bytes, quota.Inodes
	result, err := s.propose(ctx, op)
	if err != nil {
		return nil, err
	}
	return result, tree.Failure(result)
}

// ownPart returns the part of a caller's operation that is the caller's to say.
func ownPart(op *api.TreeOp) (*api.TreeOp, error) {
	own := &api.TreeOp{}
	b, err := proto.Marshal(&api.TreeOp{Volume: op.GetVolume(), Stamp: op.GetStamp(), Fence: op.GetFence(), Holder: op.GetHolder(), Change: op.GetChange()})
	if err == nil {
		err = proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, own)
	}
	if err != nil || own.GetStamp() == nil {
		return nil, errs.Errorf(errs.Invalid, "the change is not valid, or has no session")
	}
	return own, nil
}

// announce tells of the paths that have changed with an inode.
func (s *Service) announce(m fsm.Mount, n tree.Inode, paths ...string) {
	switch {
	case m.Back == nil && len(s.Raft.State().Rules.List) == 0:
	case n.IsDir():
		s.Invalidations.Written(nil, paths)
	default:
		s.Invalidations.Written(paths, nil)
	}
}

func inodeOf(r *api.TreeResult) tree.Inode { return tree.Inode{ID: r.GetId(), TreeInode: r.GetInode()} }

func absolute(m fsm.Mount, p string) string { return namespace.Absolute(string(m.Path), p) }
