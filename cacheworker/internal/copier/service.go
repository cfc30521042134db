// Package copier is a worker's part of copy jobs. For each file of a task it decides whether the
// target is a copy already (file.go, label.go), reads the source in parts (parts.go), writes them
// to an under-store (store.go) or a tree (tree.go), and compares checksums (checksum.go). Attributes
// share an object's metadata with its users (metadata.go). The package also
// reads and writes manifests for the leader (manifest.go), which does everything else.
//
// Invariants:
//   - Nothing is read from the cache or put into it.
//   - A target gets the bytes of one version of its source, and is not committed before they have
//     matched the source's checksum, if there is one.
//   - A file counts as copied only after the target has confirmed a checksum of it, or was read back.
//   - The parts in memory for one under-store take at most Config.Memory.
package copier

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/native"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs"
)

// filesAtOnce bounds the files of one task that are under way.
const filesAtOnce = 64

// Origin reads files at first hand.
type Origin interface {
	origin.Origin
	Describe(context.Context, *block.Ticket, objmeta.Query) (objmeta.Metadata, error)
}

// Tree takes the drafts of native and write-back files.
type Tree interface {
	Do(ctx context.Context, r native.Request, data []byte) (*api.DraftReply, error)
}

// Config is what a service is given.
type Config struct {
	Origin Origin
	Tree   Tree
	Sender *sender.Sender
	// Store opens an under-store, until release is called.
	Store func(ctx context.Context, mount uint64) (_ ufs.Store, release func(), _ error)
	// Source returns a mount. Target returns one that is writable, and has a tree or has none.
	Source func(ctx context.Context, mount uint64) (*api.UFSMount, error)
	Target func(ctx context.Context, mount uint64, tree bool) (*api.UFSMount, error)
	// Join returns what keeps a job to its bandwidth.
	Join func(job string, bandwidth int64) *admit.Job
	// UntilStop returns a context that also ends when the worker stops.
	UntilStop func(context.Context) (_ context.Context, release func())

	// Meter counts what is not written to the Tree, which counts for itself.
	Meter native.Meter

	Memory   int64
	SpoolDir string // for manifests on their way
}

// Service implements api.CopyServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedCopyServiceServer

	cfg     Config
	memory  sync.Map                             // *semaphore.Weighted, by the target's mount
	opaque  sync.Map                             // the mounts in which an ETag only looked like an MD5
	buffers [maxWhole / block.PageSize]sync.Pool // by their pages
}

// New makes a service, and starts nothing.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

func (s *Service) memoryOf(mount uint64) *semaphore.Weighted {
	m, _ := s.memory.LoadOrStore(mount, semaphore.NewWeighted(s.cfg.Memory))
	return m.(*semaphore.Weighted) //nolint:forcetypeassert // the map holds nothing else
}

// RunCopyTask implements api.CopyServiceServer.
func (s *Service) RunCopyTask(task *api.CopyTask, stream grpc.ServerStreamingServer[api.LoadResult]) error {
	ctx, release := s.cfg.UntilStop(stream.Context())
	defer release()
	pace := s.cfg.Join(task.GetJobId(), task.GetBandwidth())
	defer pace.Leave()
	var sending sync.Mutex
	send := func(r *api.LoadResult) error {
		sending.Lock()
		defer sending.Unlock()
		return stream.Send(r)
	}
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(filesAtOnce)
	for _, item := range task.GetItems() {
		g.Go(func() error {
			f := &file{s: s, job: task.GetJobId(), pace: pace, verify: task.GetVerify(), ignoreETag: task.GetIgnoreEtags(), target: item.GetTarget()}
			f.progress = func(n int64) { _ = send(&api.LoadResult{Number: item.GetNumber(), LoadedBytes: n, Partial: true}) } // the last send tells
			began, err := time.Now(), f.copyItem(running, item)
			if running.Err() != nil {
				return running.Err() // the task was abandoned; nothing is known of the item
			}
			if !f.target.GetTree() && (f.written || err != nil) {
				if s.cfg.Meter.CountCommit(err, time.Since(began)); err == nil {
					s.cfg.Meter.CountWritten(f.size)
				}
			}
			return send(f.result(item.GetNumber(), err))
		})
	}
	return g.Wait()
}

func (f *file) result(number uint64, err error) *api.LoadResult {
	r := &api.LoadResult{Number: number, Written: f.written}
	switch {
	case err != nil:
		r.Error = strings.ToValidUTF8(err.Error(), "\uFFFD")
		r.ErrorKind = uint32(cmp.Or(errs.KindOf(err), errs.Internal)) // 0 says that there is none
	case f.written:
		r.LoadedBytes = f.size
	default:
		r.CachedBytes = f.size
	}
	return r
}
