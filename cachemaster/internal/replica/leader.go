package replica

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
)

// Leader is the work of a master that leads.
type Leader struct {
	// Prepare is called when the log is applied, just before Leading becomes true.
	Prepare func()
	// Serve runs until its context ends with the term.
	Serve func(context.Context)
}

// Run does the leader's work during each term that this master leads, until ctx ends. The
// node was started.
func (r *Replica) Run(ctx context.Context, l Leader) {
	r.running.Store(true)
	defer r.running.Store(false)
	stop := func() {}
	defer func() { stop() }()
	for leads := false; ; {
		select {
		case leads = <-r.Node.LeaderCh():
		case <-r.Node.SuspendedCh():
		case <-ctx.Done():
			return
		}
		stop()
		if stop = func() {}; leads && r.Node.Suspended() == nil {
			stop = r.beginTerm(ctx, l)
		}
	}
}

// beginTerm starts the leader's work and returns what ends it.
func (r *Replica) beginTerm(ctx context.Context, l Leader) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if r.establish(ctx) != nil {
			return // the term has ended
		}
		r.Log.Info("leading", "master", r.ID(), "cluster", r.State().ClusterID)
		l.Prepare()
		r.leading.Store(true)
		l.Serve(ctx)
	})
	return func() {
		r.leading.Store(false)
		r.deposed.Notify()
		cancel()
		wg.Wait()
		r.leading.Store(false) // again: the term may have ended while it was established
	}
}

// establish makes an elected master ready to serve. It retries until the term ends, since a leader that
// cannot serve blocks the others.
func (r *Replica) establish(ctx context.Context) error {
	for {
		err := r.tryEstablish(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		r.Log.Warn("leadership is not established yet", "error", err)
		if err := await.Sleep(ctx, r.Clock, time.Second); err != nil {
			return err
		}
	}
}

// tryEstablish applies the log, records the features that the state lacks, begins an epoch, gives a new
// cluster its ID, and records this master's addresses.
func (r *Replica) tryEstablish(ctx context.Context) error {
	if err := r.Node.CatchUp(); err != nil {
		return err
	}
	if missing := r.State().MissingFeatures(r.Version); missing != nil {
		if _, err := r.Apply(ctx, fsm.Command{UseFeatures: missing}); err != nil {
			return err
		}
	}
	epoch := &fsm.BeginEpoch{ID: max(rand.Uint64(), 1), After: r.State().Mark(), Micros: uint64(max(r.Clock.Now().UnixMicro(), 0))}
	if _, err := r.Apply(ctx, fsm.Command{BeginEpoch: epoch}); err != nil {
		return err
	}
	if r.State().ClusterID == "" {
		id, err := r.NewID()
		if err != nil {
			return err
		}
		if _, err := r.Apply(ctx, fsm.Command{Bootstrap: &fsm.Bootstrap{ClusterID: id}}); err != nil {
			return err
		}
	}
	if err := r.Register(ctx, fsm.Master{ID: r.ID(), GRPC: r.GRPC, HTTP: r.HTTP}); err != nil {
		return err
	}
	return r.Node.Readdress(r.ID(), r.Node.Address())
}

// Register records a master's addresses. One that had its gRPC address before is left without any
// until it announces itself, so that no master answers for two.
func (r *Replica) Register(ctx context.Context, m fsm.Master) error {
	known := r.State().Masters
	if known[m.ID] == m {
		return nil
	}
	for id, other := range known {
		if id != m.ID && other.GRPC == m.GRPC {
			if _, err := r.Apply(ctx, fsm.Command{RegisterMaster: &fsm.Master{ID: id}}); err != nil {
				return err
			}
		}
	}
	_, err := r.Apply(ctx, fsm.Command{RegisterMaster: &m})
	return err
}

// Leading reports whether this master serves as the leader, as far as it knows.
func (r *Replica) Leading() bool { return r.leading.Load() }

// LeaderID returns the ID of the leader, or "".
func (r *Replica) LeaderID() string { return r.Node.LeaderID() }

// Deposed returns a channel that is closed when this master next stops leading.
func (r *Replica) Deposed() <-chan struct{} { return r.deposed.Next() }

// NotLeader returns the error that sends a caller to the leader.
func (r *Replica) NotLeader() error {
	if !r.running.Load() {
		return errs.E(errs.Unavailable, "", "", ErrNotEntered)
	}
	return r.Node.NotLeader()
}

// Confirm returns nil if this master led at some moment after the call began, has no veto, and its state machine runs.
func (r *Replica) Confirm(ctx context.Context) error {
	if !r.leading.Load() {
		return r.NotLeader()
	}
	veto := r.Veto(ctx) // first, since it counts only if this master still leads afterwards
	return cmp.Or(r.Node.Verify(ctx), veto, r.Store.Err())
}

// ConfirmLead is Confirm without the veto, for what concerns only the group.
func (r *Replica) ConfirmLead(ctx context.Context) error {
	if !r.leading.Load() {
		return r.NotLeader()
	}
	return r.Node.Verify(ctx)
}

// Begin is Confirm for a client that has seen the state at an index. It returns the applied
// index, which is not below that.
func (r *Replica) Begin(ctx context.Context, seen uint64) (index uint64, err error) {
	if err := r.Confirm(ctx); err != nil {
		return 0, err
	}
	if index = r.State().Index; index < seen {
		return 0, errs.E(errs.Unavailable, "", "", fmt.Errorf("the state machine is at %d and has not caught up with %d", index, seen))
	}
	return index, nil
}
