// Package integrity looks for damage while masters run. Each master scrubs its own files (this file),
// and the leader compares the hashes of their states at a checkpoint in the log (compare.go).
//
// Invariants:
//   - Only states of one version of the program are compared.
//   - A state is rejected only while a majority of the voters has answered with another one, or when
//     all have answered and no state has a majority. Then one follower at a time takes the leader's.
//   - A leader from an old image compares nothing.
package integrity

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/replica"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// firstScrub is when a master that has started first reads all its files, and scrubInterval the pause after that.
	firstScrub, scrubInterval = 5 * time.Minute, time.Hour
	// checksumsPause is between two parts of the migration to checksums, and checksumsIdle between two looks for one.
	checksumsPause, checksumsIdle = 20 * time.Millisecond, time.Second
	// checkpointTimeout bounds a follower's wait for a checkpoint, for which it looks each checkpointPoll.
	checkpointTimeout, checkpointPoll = 5 * time.Second, 10 * time.Millisecond
)

// Deps is what the service is given.
type Deps struct {
	Raft *replica.Replica
	Node *consensus.Node
	// Dial returns the connection to another master.
	Dial             func(address string) (*grpc.ClientConn, error)
	DataDir, Version string
	Log              *slog.Logger
}

// Service implements api.IntegrityServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedIntegrityServiceServer
	Deps

	comparing chan struct{} // held from a checkpoint until all have answered for it
	rejected  chan error
}

// New returns the service.
func New(deps Deps) *Service {
	return &Service{Deps: deps, comparing: make(chan struct{}, 1), rejected: make(chan error, 1)}
}

// Rejected delivers the damage when this master's state is not the group's. It must stop then.
func (s *Service) Rejected() <-chan error { return s.rejected }

// Scrub reads this master's files from time to time, until ctx ends.
func (s *Service) Scrub(ctx context.Context) {
	for pause := firstScrub; wait.For(ctx, pause) == nil; pause = scrubInterval {
		if err := s.scrub(ctx); err != nil && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "scrubbing the master's files", "error", err)
		}
	}
}

// scrub leaves it to the state machine and the node to act on their damage.
func (s *Service) scrub(ctx context.Context) error {
	if err := s.Raft.Store.Verify(ctx); err != nil {
		return err
	}
	return s.Node.Scrub(ctx)
}

// AddChecksums gives them to older records once the cluster uses the feature, until ctx ends.
func (s *Service) AddChecksums(ctx context.Context) {
	for pause := checksumsIdle; wait.For(ctx, pause) == nil; {
		if pause = checksumsIdle; s.Node.CheckSpace() != nil {
			continue
		}
		if more, _ := s.Raft.Store.AddChecksums(); more { // an error has stopped the state machine
			pause = checksumsPause
		}
	}
}

// CheckState implements api.IntegrityServiceServer.
func (s *Service) CheckState(ctx context.Context, r *api.CheckStateRequest) (*api.CheckStateReply, error) {
	applied, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	for s.Raft.State().Index < r.GetIndex() {
		if wait.For(applied, checkpointPoll) != nil {
			return nil, errs.E(errs.Unavailable, "", "", errors.New("it lags behind the leader"))
		}
	}
	checkpoint := s.Raft.Store.Checkpoint()
	if checkpoint.Index != r.GetIndex() {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("it has not applied the checkpoint itself"))
	}
	reply := &api.CheckStateReply{Hash: checkpoint.Hash, Version: s.Version}
	if !r.GetScrub() {
		return reply, nil
	}
	err := s.scrub(ctx)
	if found := damage.In(err); found != nil {
		reply.Damage, err = strings.ToValidUTF8(found.Error(), "?"), nil
	}
	return reply, err
}

// RejectState implements api.IntegrityServiceServer.
func (s *Service) RejectState(_ context.Context, r *api.RejectStateRequest) (*api.RejectStateReply, error) {
	if r.GetIndex() == 0 || s.Raft.Store.Checkpoint().Index != r.GetIndex() {
		return nil, errs.E(errs.Stale, "", "", errors.New("that is not its last checkpoint"))
	}
	select {
	case s.rejected <- damage.Errorf(s.DataDir, "%s", r.GetCause()):
	default: // it knows
	}
	return &api.RejectStateReply{}, nil
}
