package replica

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"millrace/api"
	"millrace/block"
	"millrace/durable/diskset"
	"millrace/durable/erasure"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/internal/rpcconn"
	"millrace/internal/session"
)

const (
	idleGoroutines = 64
	// maxBuried bounds the tombstones that are remembered.
	maxBuried = 1 << 14
	// chunk bounds the records of one message, in bytes. gRPC reuses buffers of up to 1 MiB.
	chunk         = 3 * largestRecord
	largestRecord = block.RecordHeader + block.MaxRecord
	// stopTimeout bounds a stop's wait for the replicas, and then that for the leader.
	stopTimeout = time.Second
)

// ErrStopping is the error of a worker that stops.
var ErrStopping error = errs.E(errs.Unavailable, "", "", errors.New("the worker is stopping"))

// Leader is the leader of the masters, as the worker's session reaches it.
type Leader interface {
	// Session returns the session; 0 if there is none.
	Session() uint64
	// Renew renews it, and acquires one first if there is none.
	Renew(context.Context, *api.DiskReport) (*api.RenewReply, error)
	// ChangeSegments stamps the operation, and returns the session that it was made in.
	ChangeSegments(context.Context, *api.ChangeSegmentsRequest) (allocated []*api.SegmentPlaces, holder uint64, _ error)
}

// Config is what a node is given.
type Config struct {
	Worker string // its ID
	Domain string // its failure domain
	Disks  *diskset.Set
	// Bound reports whether the cluster has an under-store that is native or has write-back.
	Bound func() bool
	// Writing returns the volumes of which the worker has drafts. It may be nil.
	Writing func() []uint64
	Leader  Leader
	Dial    func(*api.ReplicaPlace) (api.ReplicaServiceClient, error)
	// Stall is how long a write waits for the masters or for other workers before it fails.
	Stall time.Duration
	Log   *slog.Logger
}

// Node is safe for concurrent use.
type Node struct {
	api.UnimplementedReplicaServiceServer
	Config

	tasks     *gopool.Owner
	holds     holds
	peers     peers
	chunks    sync.Pool                    // *chunkBuffer
	buried    *lru.Cache[uint64, struct{}] // the replicas whose tombstones came last
	compacted chan struct{}                // a batch has let go of a segment
	remeasure chan struct{}                // the disks have changed

	code     erasure.Code
	encoding *semaphore.Weighted // held while a segment is in memory

	mu         sync.Mutex
	disk       *api.DiskReport // never changed in place; nil before the disks were first looked at
	capacity   int64
	unreadable map[uint64]bool
}

// New makes a node, and starts nothing.
func New(cfg Config) *Node {
	n := &Node{Config: cfg, tasks: gopool.NewOwner(idleGoroutines), unreadable: make(map[uint64]bool), compacted: make(chan struct{}, 1)}
	n.remeasure = make(chan struct{}, 1)
	n.chunks.New = func() any { return new(chunkBuffer) }
	n.holds.node, n.holds.pools, n.holds.open = n, make(map[purpose]*pool), make(map[*primary]bool)
	n.buried, _ = lru.New[uint64, struct{}](maxBuried) // fails for a size below one only
	n.code, n.encoding = erasure.New(), semaphore.NewWeighted(1)
	n.peers.init()
	return n
}

type chunkBuffer [chunk + rpcconn.BulkOverhead]byte

// buffer returns space for a chunk, and the function that gives it back. Its capacity holds a
// message with these bytes.
func (n *Node) buffer() (_ []byte, release func()) {
	b := n.chunks.Get().(*chunkBuffer) //nolint:forcetypeassert // the pool holds nothing else
	return b[:chunk], func() { n.chunks.Put(b) }
}

// space is buffer for so many bytes, of at most a chunk. A few take no chunk.
func (n *Node) space(bytes int64) (_ []byte, release func()) {
	if bytes <= chunk/8 {
		return make([]byte, bytes, bytes+rpcconn.BulkOverhead), func() {}
	}
	buf, release := n.buffer()
	return buf[:bytes], release
}

// Run renews the worker's session and keeps its segments until ctx ends. The caller releases the
// session afterwards.
func (n *Node) Run(ctx context.Context) {
	defer n.stop(context.WithoutCancel(ctx))
	tombstones := make(chan []uint64, 1)
	n.tasks.Start(func() { n.tend(ctx, tombstones) }) // by itself, since a slow disk must not delay renewals
	var hurried time.Time
	for used := n.Disks.Used(); n.awaitRenewal(ctx, &hurried); {
		if used = used || n.Bound(); !used {
			continue
		}
		reply, err := n.Renew(ctx)
		if err != nil || reply.GetExpired() {
			continue
		}
		n.peers.adopt(reply.GetLayout(), reply.GetSilent())
		select {
		case tombstones <- reply.GetTombstones():
		default: // a later renewal names them again
		}
	}
}

// awaitRenewal is false when ctx ends. Segments are freed by way of renewals, so these come ten times as often
// after a batch was compacted, which was last at the time hurried.
func (n *Node) awaitRenewal(ctx context.Context, hurried *time.Time) bool {
	pause := session.RenewEvery
	if time.Since(*hurried) < pause {
		pause /= 10
	}
	select {
	case <-n.compacted:
		*hurried = time.Now()
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// hurry has segments freed sooner; see awaitRenewal.
func (n *Node) hurry() {
	select {
	case n.compacted <- struct{}{}:
	default:
	}
}

// Renew renews the session now. Its report also names the volumes in which a draft is about to begin.
func (n *Node) Renew(ctx context.Context, beginning ...uint64) (*api.RenewReply, error) {
	report := n.takeReport()
	if report.Writing = beginning; n.Writing != nil {
		report.Writing = append(n.Writing(), beginning...)
	}
	return n.Leader.Renew(ctx, report)
}

// stop closes the open segments and reports their final lengths. A commit names only a quorum, so
// the leader would replace the other replicas.
func (n *Node) stop(ctx context.Context) {
	flushing, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for _, p := range n.holds.retireAll() {
		select {
		case <-p.closed:
		case <-flushing.Done():
		}
	}
	n.tasks.Close() // which closes the rest, at the lengths that are synced
	reporting, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if err := n.settle(reporting, nil); err != nil {
		n.Log.InfoContext(ctx, "the masters were not told the lengths of the last segments, and may copy them", "err", err)
	}
}

// tend, after each renewal, ends what is idle, deletes replicas, and tells the leader.
func (n *Node) tend(ctx context.Context, tombstones <-chan []uint64) {
	for failing := false; ; {
		var doomed []uint64
		select {
		case doomed = <-tombstones:
		case <-ctx.Done():
			return
		}
		n.holds.retireStale()
		err := errors.Join(n.settle(ctx, doomed), n.Disks.CatchUp())
		if err != nil && !failing && ctx.Err() == nil {
			n.Log.WarnContext(ctx, "segments are not freed; retrying", "err", err)
		}
		failing = err != nil
		n.lookAtDisks(ctx)
	}
}

func (n *Node) settle(ctx context.Context, doomed []uint64) (err error) {
	change := n.holds.takeChange()
	for _, id := range doomed {
		n.buried.Add(id, struct{}{})
	}
	if len(doomed) > 0 {
		change.Deleted, err = n.Disks.Remove(doomed...)
	}
	if len(change.GetSynced())+len(change.GetSeal())+len(change.GetDeleted()) == 0 {
		return err
	}
	if _, _, refused := n.Leader.ChangeSegments(ctx, request(0, change)); refused != nil {
		n.holds.putBack(change)
		return refused
	}
	return err
}

func request(volume uint64, change *api.TreeSegments) *api.ChangeSegmentsRequest {
	return &api.ChangeSegmentsRequest{Op: &api.TreeOp{Volume: volume, Change: &api.TreeOp_Segments{Segments: change}}}
}

// oneLine returns the texts of errors as a message can hold them.
func oneLine(all ...error) string {
	if err := errors.Join(all...); err != nil {
		return strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\n", "; "), "?")
	}
	return ""
}
