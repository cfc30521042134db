// Package replica joins the Raft node to the state machine, and knows this master's role:
// whether it takes part in the group, whether it leads, and whether it stops. All other parts
// of a master read and change the replicated state through it.
//
// Invariants:
//   - Leading is true only after all that earlier leaders committed was applied, and this
//     leader's epoch has begun, if the cluster has epochs.
//   - Confirm and Begin succeed only if a majority followed this master after the call began.
package replica

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/oklog/ulid/v2"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/errs"
)

// ErrNotEntered is why a master refuses calls before it takes part in the group.
var ErrNotEntered = errors.New("this master has not entered the group")

// Deps is what a replica is given.
type Deps struct {
	Node  *consensus.Node
	Store *fsm.Store
	// GRPC and HTTP are where others reach this master.
	GRPC, HTTP string
	// Veto says why a leader must not use or change its state at present; nil if it may.
	Veto    func(context.Context) error
	Clock   await.Clock
	Log     *slog.Logger
	Version string // of this program
}

// Replica is this master's copy of the replicated state. It is safe for concurrent use.
type Replica struct {
	Deps

	running, leading, apart atomic.Bool
	deposed                 *await.Broadcast
	stopping                chan struct{}

	idMu    sync.Mutex
	entropy io.Reader
}

// New returns a replica that does not run yet.
func New(deps Deps) *Replica {
	return &Replica{Deps: deps, deposed: await.NewBroadcast(), stopping: make(chan struct{}), entropy: ulid.Monotonic(rand.Reader, 0)}
}

// State returns what this master has applied.
func (r *Replica) State() *fsm.State { return r.Store.State() }

// Apply commits a command and returns the state machine's answer. While the disk is full it
// refuses the commands that users ask for.
func (r *Replica) Apply(ctx context.Context, c fsm.Command) (fsm.Result, error) {
	if !ofTheGroup(c) {
		if err := r.mayChange(ctx); err != nil {
			return fsm.Result{}, err
		}
	}
	if deferrable(c) {
		if err := r.Node.CheckSpace(); err != nil {
			return fsm.Result{}, err
		}
	}
	entry, err := c.Encode()
	if err != nil {
		return fsm.Result{}, err
	}
	return r.commit(ctx, entry)
}

// ApplyTree commits a change of the trees. That they have refused it is a result, and no error.
// While the disk is full, nothing may be added to them.
func (r *Replica) ApplyTree(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
	if err := r.mayChange(ctx); err != nil {
		return nil, err
	}
	if op.GetMake() != nil || op.GetLink() != nil || op.GetRange().GetSource() != 0 || len(op.GetCommit().GetExtents())+len(op.GetDraftStep().GetExtents()) > 0 ||
		op.GetSnapshot().GetAdd() != nil {
		if err := r.Node.CheckSpace(); err != nil {
			return nil, err
		}
	}
	entry, err := fsm.EncodeTreeOp(op)
	if err != nil {
		return nil, err
	}
	result, err := r.commit(ctx, entry)
	return result.Tree, err
}

// mayChange refuses a change under a veto, and before this term's epoch has begun, on which new IDs depend.
func (r *Replica) mayChange(ctx context.Context) error {
	if r.leading.Load() && r.Veto(ctx) == nil {
		return nil // the commit confirms the leader
	}
	return r.Confirm(ctx)
}

func (r *Replica) commit(ctx context.Context, entry []byte) (fsm.Result, error) {
	if err := r.Store.Err(); err != nil {
		return fsm.Result{}, err // the change may rest on a read that has met damage
	}
	answer, err := r.Node.Apply(ctx, entry)
	if err != nil {
		return fsm.Result{}, err
	}
	result, ok := answer.(fsm.Result)
	if !ok {
		return fsm.Result{}, errs.E(errs.Internal, "commit", "", fmt.Errorf("answer of type %T", answer))
	}
	return result, result.Err
}

// ofTheGroup reports whether a command is one without which the masters cannot lead or be replaced.
func ofTheGroup(c fsm.Command) bool {
	return c.Bootstrap != nil || c.RegisterMaster != nil || c.RemoveMaster != nil || c.UseFeatures != nil || c.BeginEpoch != nil
}

// deferrable reports whether the cluster can go on serving reads without a command.
func deferrable(c fsm.Command) bool {
	return c.AddUFS != nil || c.RemoveUFS != nil || c.SubmitJob != nil || c.DrainWorker != nil || c.ForgetWorker != nil ||
		c.RunSchedule != nil || c.ChangeRule != nil || c.PostNotice != nil || c.LogAttributes != nil && len(c.LogAttributes.Lines) > 0
}

// NewID draws an ID that sorts by time.
func (r *Replica) NewID() (string, error) {
	r.idMu.Lock()
	defer r.idMu.Unlock()
	id, err := ulid.New(ulid.Timestamp(r.Clock.Now()), r.entropy)
	if err != nil {
		return "", errs.E(errs.Internal, "draw ID", "", err)
	}
	return id.String(), nil
}

// ID returns this master's name in the group.
func (r *Replica) ID() string { return r.Node.ID() }

// Running reports whether Run was called, so that the node may be used.
func (r *Replica) Running() bool { return r.running.Load() }

// Apart reports whether a leader said that this master is no member of the group. One that
// was added and elected since then need not have heard of that: it leads.
func (r *Replica) Apart() bool { return r.apart.Load() && !r.leading.Load() }

// SetApart records what a leader said, and reports whether that is news.
func (r *Replica) SetApart(apart bool) bool { return r.apart.Swap(apart) != apart }

// Ready returns nil when the disk works, a leader is known and the state machine has caught up
// with what is known to be committed.
func (r *Replica) Ready() error {
	if !r.running.Load() {
		return errs.E(errs.Unavailable, "", "", errors.New("the master is not running"))
	}
	switch leader, fault := r.LeaderID(), r.Node.DiskErr(); {
	case fault != nil:
		return fault
	case leader == "":
		return errs.E(errs.Unavailable, "", "", errors.New("no leader is known"))
	case leader == r.ID() && !r.leading.Load():
		return errs.E(errs.Unavailable, "", "", errors.New("this master was elected and catches up"))
	case r.Node.Behind():
		return errs.E(errs.Unavailable, "", "", errors.New("the state machine catches up"))
	}
	return nil
}

// Stop closes Stopping. It is called once.
func (r *Replica) Stop() { close(r.stopping) }

// Stopping is closed when streams should end.
func (r *Replica) Stopping() <-chan struct{} { return r.stopping }
