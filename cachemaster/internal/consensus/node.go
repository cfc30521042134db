package consensus

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/renameio/v2"
	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/semaphore"

	"millrace/cachemaster/internal/await"
	"millrace/internal/diskprobe"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

// The names of what a master keeps in its data directory.
const (
	idFile        = "id"
	logFile       = "raft.db"
	walFile       = "raft.wal"
	keptSnapshots = 2
)

const (
	raftPool    = 3               // idle connections to each other master
	raftTimeout = 5 * time.Second // of one Raft message
)

// Config tunes a node. The fields are explained at cachemaster.Config.
type Config struct {
	ID        string // empty: drawn at the first start
	Advertise string // empty: the listener's address

	HeartbeatTimeout, ElectionTimeout, LeaderLeaseTimeout time.Duration
	CommitTimeout, ApplyTimeout, SnapshotInterval         time.Duration
	SnapshotEntries, TrailingEntries                      uint64
}

// Deps is what a node is given.
type Deps struct {
	Dir      string
	Listener net.Listener // Close closes it
	Security security.Transport
	Log      *slog.Logger

	FSM raft.FSM
	// Applied returns the last log index that the FSM holds durably; 0 if it keeps nothing.
	Applied func() uint64
	// FSMFiles are the FSM's files in Dir. Disk space is reserved in them, as in the log.
	FSMFiles []string
	// WALAllowed reports whether a write-ahead log is wanted. The FSM's files must then keep every build from
	// starting that would ignore it.
	WALAllowed func() bool
	// AddressOf returns where clients reach the node with an ID.
	AddressOf func(id string) string
	// OnSuspend is called when Suspended has become an error. It may be nil.
	OnSuspend func()
}

// Node is one member of a Raft group. It is used in the order Open, Start, Close. Between
// Open and Start only ID, Address, Empty, Locate, Failed and the methods of the generation work.
// It is safe for concurrent use.
type Node struct {
	cfg   Config
	deps  Deps
	id    string
	logDB *raftLog
	trans *transport
	conns *streamLayer
	snaps *snapshotStore
	conf  *raft.Config
	raft  *raft.Raft // nil before Start

	growth growth // of the log; for paceSnapshots alone

	locations   atomic.Pointer[Locations]
	disk        *diskprobe.Monitor
	suspended   atomic.Bool
	shortage    atomic.Uint32 // of space: 0, nearlyFull or full
	suspensions chan struct{}
	allocating  sync.Mutex // see diskFull

	writes   *semaphore.Weighted // each Apply holds one, and a transfer of the leadership all
	changing sync.Mutex          // for a change of the members, so that a new address brings no removed one back

	verifyMu sync.Mutex
	next     *verification // not begun yet
	verifier bool          // a goroutine runs
	wg       sync.WaitGroup
}

// New returns a node that has not touched the disk yet.
func New(cfg Config, deps Deps) *Node {
	n := &Node{cfg: cfg, deps: deps, suspensions: make(chan struct{}, 1), writes: semaphore.NewWeighted(allWrites)}
	n.disk = n.newMonitor()
	n.Locate(Locations{})
	return n
}

// Identify gives the node its ID and its address, and leaves Raft's files alone. Close must be called.
func (n *Node) Identify() (err error) {
	advertise := n.deps.Listener.Addr()
	if n.cfg.Advertise != "" {
		advertise = namedAddr(n.cfg.Advertise)
	}
	n.conns = newStreamLayer(n.deps.Listener, advertise, n.deps.Security)
	n.id, err = masterID(n.cfg.ID, n.deps.Dir)
	return err
}

// Open is Identify, and then opens and verifies the data directory. Close must be called, also if it fails.
func (n *Node) Open(ctx context.Context) (err error) {
	if err := n.Identify(); err != nil {
		return err
	}
	n.conf = raftConfig(n.cfg, n.id)
	n.conf.Logger = newRaftLogger(n.deps.Log)
	if n.logDB, err = openRaftLog(n.deps.Dir, n.mayCreateWAL); err != nil {
		return err
	}
	if n.snaps, err = openSnapshots(n.deps.Dir, keptSnapshots, n.conf.Logger); err != nil {
		return err
	}
	if err := n.snaps.hideDamaged(); err != nil {
		return err
	}
	if err := n.snaps.removeHidden(); err != nil {
		return err
	}
	if err := n.checkStored(ctx); err != nil {
		return err
	}
	return markDisk(n.deps.Dir)
}

// ID returns the node's name in the group.
func (n *Node) ID() string { return n.id }

func raftConfig(cfg Config, id string) *raft.Config {
	conf := raft.DefaultConfig() // with pre-vote
	conf.LocalID = raft.ServerID(id)
	conf.HeartbeatTimeout = cfg.HeartbeatTimeout
	conf.ElectionTimeout = cfg.ElectionTimeout
	conf.LeaderLeaseTimeout = cfg.LeaderLeaseTimeout
	conf.CommitTimeout = cfg.CommitTimeout
	conf.SnapshotThreshold = cfg.SnapshotEntries
	conf.SnapshotInterval = cfg.SnapshotInterval
	conf.TrailingLogs = cfg.TrailingEntries
	conf.NoLegacyTelemetry = true
	// Start does that, if it is needed. The library would fall back on an older one.
	conf.NoSnapshotRestoreOnStart = true
	// A batch of log entries is one write to the disk.
	conf.BatchApplyCh = true
	// A leader that is removed hands over first; the process goes on, to say so.
	conf.ShutdownOnRemove = false
	return conf
}

// Empty reports whether the node has no Raft state: it has never voted or received an entry.
func (n *Node) Empty() (bool, error) {
	exists, err := raft.HasExistingState(n.logDB, n.logDB, n.snaps)
	if err != nil {
		return false, fmt.Errorf("check for Raft state: %w", err)
	}
	return !exists, nil
}

// Start joins the group. With voters it bootstraps a new one; without, an empty node
// waits to be added.
func (n *Node) Start(voters []raft.Server) (err error) {
	if _, err := n.snaps.restoreAfter(n.deps.Applied(), n.deps.FSM); err != nil {
		return err
	}
	in, err := newInbox(n.conf.LocalID, n.logDB, n.snaps)
	if err != nil {
		return fmt.Errorf("match the Raft log with its snapshot: %w", err)
	}
	n.trans = n.newTransport(in)
	log := liveLog{checkedLog: n.logDB.checked(), node: n}
	if len(voters) > 0 {
		group := raft.Configuration{Servers: voters}
		if err := raft.BootstrapCluster(n.conf, log, n.logDB, n.snaps, n.trans, group); err != nil {
			return fmt.Errorf("bootstrap Raft group: %w", err)
		}
	}
	if n.raft, err = raft.NewRaft(n.conf, n.deps.FSM, log, n.logDB, n.snaps, n.trans); err != nil {
		return fmt.Errorf("start Raft: %w", err)
	}
	n.deps.Log.Debug("raft started", "id", n.id, "address", n.Address())
	n.standAtOnce(n.conns.Listener.Addr().String())
	return nil
}

// Address is where the other masters reach this one's Raft listener.
func (n *Node) Address() string { return n.conns.Addr().String() }

// Run detects a silent leader, paces snapshots, probes the disk and keeps space in reserve, until ctx ends.
func (n *Node) Run(ctx context.Context, c await.Clock) {
	var wg sync.WaitGroup
	wg.Go(func() { n.detectSilence(ctx, c) })
	wg.Go(func() { n.paceSnapshots(ctx, c) })
	wg.Go(func() { n.disk.Run(ctx) })
	n.reserveSpace(ctx, c)
	wg.Wait()
}

// Failed is closed when the log takes no more writes, for a reason that Err gives.
func (n *Node) Failed() <-chan struct{} {
	if n.logDB == nil {
		return nil
	}
	return n.logDB.Failed()
}

// Err returns why the log takes no more writes, or nil.
func (n *Node) Err() error { return n.logDB.Err() }

// Snapshot takes a snapshot now.
func (n *Node) Snapshot() error { return n.raft.Snapshot().Error() }

// LogRange returns the indexes of the first and the last entry of the log.
func (n *Node) LogRange() (first, last uint64, err error) {
	if first, err = n.logDB.FirstIndex(); err == nil {
		last, err = n.logDB.LastIndex()
	}
	return first, last, err
}

// snapshotAfter returns the newest snapshot if it is beyond an index, and else nil.
func snapshotAfter(snapshots raft.SnapshotStore, index uint64) (newest *raft.SnapshotMeta, _ error) {
	list, err := snapshots.List()
	if err != nil {
		return nil, fmt.Errorf("list Raft snapshots: %w", err)
	}
	if len(list) > 0 && list[0].Index > index {
		newest = list[0]
	}
	return newest, nil
}

// standAtOnce makes a master that is the only voter stand for election without
// the usual wait for a leader, since nobody else could be one. If that fails,
// the wait is all that it costs.
func (n *Node) standAtOnce(address string) {
	if !n.Alone() {
		return
	}
	if err := n.trans.standNow(raft.Server{ID: raft.ServerID(n.id), Address: raft.ServerAddress(address)}); err != nil {
		n.deps.Log.Debug("the only master waits before it stands for election", "error", err)
	}
	// Its connection to itself is not needed any more.
	n.trans.CloseStreams()
}

// masterID returns the configured ID, or the one that the data directory
// keeps; it never changes.
func masterID(configured, dir string) (string, error) {
	path := filepath.Join(dir, idFile)
	kept, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("read master's ID: %w", err)
	}
	id := strings.TrimSpace(string(kept))
	switch {
	case id != "" && configured != "" && id != configured:
		return "", errs.E(errs.Invalid, "read master's ID", path, fmt.Errorf("this is the data of master %q, not of %q", id, configured))
	case id != "":
		return id, nil
	case configured != "":
		id = configured
	default:
		u, err := ulid.New(ulid.Now(), rand.Reader)
		if err != nil {
			return "", fmt.Errorf("draw master's ID: %w", err)
		}
		id = u.String()
	}
	if err := renameio.WriteFile(path, []byte(id+"\n"), 0o600); err != nil {
		return "", fmt.Errorf("keep master's ID: %w", err)
	}
	return id, nil
}

// Apply commits a command and returns the FSM's answer.
func (n *Node) Apply(ctx context.Context, command []byte) (any, error) {
	if err := n.disk.Err(); err != nil {
		return nil, errs.E(errs.Unavailable, "commit on master", n.id, errors.New(err.Error()))
	}
	if err := n.writes.Acquire(ctx, 1); err != nil {
		return nil, errs.Wrap(err, "commit", "")
	}
	f := n.raft.Apply(command, n.cfg.ApplyTimeout)
	done := make(chan error, 1)
	n.wg.Go(func() {
		defer n.writes.Release(1)
		done <- f.Error()
	})
	select {
	case err := <-done:
		if err != nil {
			return nil, n.uncommitted(err, "commit")
		}
		return f.Response(), nil
	case <-ctx.Done():
		return nil, errs.Wrap(ctx.Err(), "commit", "")
	}
}

// translate gives Raft's errors their kinds.
func (n *Node) translate(err error, op string) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost):
		return n.NotLeader()
	case errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrAbortedByRestore):
		return errs.E(errs.Unavailable, op, "", err)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return errs.E(errs.Timeout, op, "", err)
	case errors.As(err, new(syscall.Errno)):
		// Its disk failed, on which a leader steps down. What it was about to keep
		// may come back with its log: the next leader knows.
		return errs.E(errs.Unavailable, op, "", err)
	default:
		return errs.Wrap(err, op, "")
	}
}

// uncommitted is translate for a change. It says "not leader" only if the change will
// never be committed.
func (n *Node) uncommitted(err error, op string) error {
	if errors.Is(err, raft.ErrLeadershipLost) {
		return errs.E(errs.Unavailable, op, "", err) // the next leader may have it, and commit it
	}
	return n.translate(err, op)
}

// NotLeader returns the error that names the leader, if another is known.
func (n *Node) NotLeader() error {
	id := n.LeaderID()
	if id == "" || id == n.id {
		return &rpcerr.NotLeader{}
	}
	return &rpcerr.NotLeader{Leader: n.deps.AddressOf(id)}
}

// LeaderID returns the ID of the leader, or "".
func (n *Node) LeaderID() string {
	if n.suspended.Load() {
		return "" // the library may be stuck in a write
	}
	_, id := n.raft.LeaderWithID()
	return string(id)
}

// LeaderCh delivers true when this node is elected, and false when it stops leading.
func (n *Node) LeaderCh() <-chan bool { return n.raft.LeaderCh() }

// Candidate reports whether this node stands for election.
func (n *Node) Candidate() bool { return n.raft.State() == raft.Candidate }

// Behind reports whether the FSM has not been given all that is known to be committed.
func (n *Node) Behind() bool { return n.raft.AppliedIndex() < n.raft.CommitIndex() }

// CatchUp returns when a new leader has applied all that earlier leaders committed.
func (n *Node) CatchUp() error {
	if err := n.raft.Barrier(n.cfg.ApplyTimeout).Error(); err != nil {
		return n.translate(err, "wait for the log")
	}
	return nil
}

// Disconnect closes all connections to other nodes, and refuses new ones.
func (n *Node) Disconnect() { n.conns.disconnect() }

// Close waits for pending requests, stops Raft, and closes the listener and the files. The
// order matters: Raft never answers a request that is queued when it stops.
func (n *Node) Close() error {
	n.wg.Wait()
	var found []error
	if n.raft != nil {
		found = append(found, n.raft.Shutdown().Error())
	}
	if n.trans != nil {
		found = append(found, n.trans.Close())
		n.Disconnect()
	} else if err := n.deps.Listener.Close(); !errors.Is(err, net.ErrClosed) {
		found = append(found, err)
	}
	if n.logDB != nil {
		found = append(found, n.logDB.Close())
	}
	return errors.Join(found...)
}
