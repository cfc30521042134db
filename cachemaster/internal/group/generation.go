package group

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/wait"
)

// A cluster keeps its ID when its masters are restored or recovered, since the workers' caches
// belong to it, but its Raft group gets a new generation (consensus.Origin). An empty disk takes
// the leader's generation before it takes part. A master that meets a later one stops for good,
// so that it serves nobody from the old state.

// generationInterval is how often a master asks the others for their generation.
const generationInterval = 2 * time.Second

// findLeader returns what the leader says of itself. A master that is being rebuilt takes only that of its own cluster.
func (s *Service) findLeader(ctx context.Context) (*api.LeaderReply, error) {
	return askLeader(ctx, s.Peers, s.others(), func(ctx context.Context, c api.GroupServiceClient) (*api.LeaderReply, error) {
		says, err := whoLeads(ctx, c)
		if err == nil && !says.GetLeads() {
			err = &rpcerr.NotLeader{Leader: says.GetAddress()}
		} else if own := s.Journal.Last().ClusterID; err == nil && own != "" && says.GetClusterId() != own {
			err = errs.Errorf(errs.Unavailable, "the master at %s is of another cluster", says.GetAddress())
		}
		return says, err
	})
}

// WatchGeneration returns when ctx ends, or with the reason why this master must.
func (s *Service) WatchGeneration(ctx context.Context) (err error) {
	for err == nil && wait.For(ctx, generationInterval) == nil {
		if s.Raft.Running() {
			err = s.checkGeneration(ctx)
		}
	}
	return err
}

// checkGeneration fails if another master of this cluster is of a later generation, and notes
// that on the disk. A master that only waits to be added goes over to it instead.
func (s *Service) checkGeneration(ctx context.Context) error {
	st, others := s.Raft.State(), s.others()
	if len(s.Voters) == 0 && len(st.Masters) < 2 {
		return nil // the masters that a single one knows of may be another cluster's
	}
	for i, says := range s.Peers.Survey(ctx, others) {
		if says.GetGeneration() <= s.Node.Generation() {
			continue
		}
		if fresh, err := s.Node.Empty(); err == nil && fresh {
			return s.Node.JoinGeneration(says.GetGeneration())
		}
		if says.GetClusterId() != st.ClusterID {
			continue
		}
		f, err := consensus.ReadOrigin(s.DataDir)
		if err != nil {
			return err
		}
		f.ReplacedBy = others[i]
		return errors.Join(f.Usable(s.DataDir), f.Write(s.DataDir))
	}
	return nil
}
