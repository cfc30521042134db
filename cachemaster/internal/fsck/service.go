package fsck

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/semaphore"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/integrity"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxRuns bounds the checks under way.
const maxRuns = 4

var errBusy error = errs.Errorf(errs.Busy, "%d checks or encodings are under way", maxRuns).WithHint("wait for one to end")

// Raft is what this package needs of the group; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Confirm(context.Context) error
	Leading() bool
	NotLeader() error
}

// Stores opens under-stores; see namespace.Stores.
type Stores interface {
	Use(context.Context, fsm.Mount) (_ ufs.Store, release func(), _ error)
}

// Masters compares the masters' states; see integrity.Service.
type Masters interface {
	Compare(ctx context.Context, scrub bool) ([]integrity.Finding, error)
}

// Service implements api.FsckServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedFsckServiceServer

	raft    Raft
	keeper  *upkeep.Keeper
	stores  Stores
	masters Masters
	running *semaphore.Weighted
}

// New makes a service.
func New(raft Raft, keeper *upkeep.Keeper, stores Stores, masters Masters) *Service {
	return &Service{raft: raft, keeper: keeper, stores: stores, masters: masters, running: semaphore.NewWeighted(maxRuns)}
}

// Fsck implements api.FsckServiceServer.
func (s *Service) Fsck(r *api.FsckRequest, stream api.FsckService_FsckServer) error {
	ctx := stream.Context()
	if err := s.raft.Confirm(ctx); err != nil {
		return err
	}
	var tops []uint64
	if len(r.GetPath()) > 0 {
		found, err := s.resolve(string(r.GetPath()))
		if err != nil {
			return err
		} else if r.GetRemoveUnreferenced() {
			return errs.Errorf(errs.Invalid, "unreferenced replicas belong to no path")
		}
		for _, n := range found {
			tops = append(tops, n.ID)
		}
	}
	if !s.running.TryAcquire(1) {
		return errBusy
	}
	defer s.running.Release(1)
	run := newRun(ctx, s, r, stream.Send)
	if tops == nil {
		if err := run.checkMasters(ctx); err != nil {
			return err
		}
	}
	return run.check(ctx, tops)
}

// resolve returns the inode at a path, and the roots of the volumes below it.
func (s *Service) resolve(p string) (found []tree.Inode, _ error) {
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	places := slices.DeleteFunc(namespace.Covering(s.raft.State(), p), func(at namespace.Place) bool { return at.Mount.Tree() == nil })
	err := s.keeper.Trees(func(t *tree.Tx) error {
		for _, at := range places {
			if n, err := t.ResolveToRead(at.Mount.ID, at.Path, true); err == nil {
				found = append(found, n)
			} else if len(places) == 1 || !errors.Is(err, errs.NotFound) { // else the path only leads to other volumes
				return err
			}
		}
		return nil
	})
	if err == nil && len(found) == 0 {
		err = errs.E(errs.Invalid, "", "", errors.New("it is not in a native under-store, or one with write=back")).WithHint("`millrace ufs ls` lists the under-stores")
	}
	return found, err
}
