package group

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
)

// A cluster keeps its ID when its masters are restored or recovered, since the workers' caches
// belong to it, but its Raft group gets a new generation (consensus.Origin). An empty disk takes
// the leader's generation before it takes part. A master that meets a later one stops for good,
// so that it serves nobody from the old state.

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

// checkGeneration fails if another master of this cluster is of a later generation, and notes
// that on the disk. A master that only waits to be added goes over to it instead.
func (s *Service) checkGeneration(others []string, replies []*api.LeaderReply) error {
	for i, says := range replies {
		if says.GetGeneration() <= s.Node.Generation() {
			continue
		}
		if fresh, err := s.Node.Empty(); err == nil && fresh {
			return s.Node.JoinGeneration(says.GetGeneration())
		}
		if says.GetClusterId() != s.Raft.State().ClusterID {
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
