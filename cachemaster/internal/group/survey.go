package group

import (
	"context"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/wait"
)

// surveyInterval is how often a master that knows a leader asks the others who and where they are.
const surveyInterval = 2 * time.Second

// Watch surveys the other masters. It returns when ctx ends, or with the reason why this master must.
func (s *Service) Watch(ctx context.Context) (err error) {
	for pause := bootstrapPause; err == nil && wait.For(ctx, pause) == nil; {
		if !s.Raft.Running() {
			continue
		}
		if err, pause = s.survey(ctx), surveyInterval; s.Node.LeaderID() == "" {
			pause = bootstrapPause // the election may wait for an address
		}
	}
	return err
}

// survey asks at the configured and the stored addresses. It tells Raft where the others are, so
// that they elect a leader after all of them have moved, and checks their generation.
func (s *Service) survey(ctx context.Context) error {
	st, others := s.Raft.State(), s.others()
	if len(s.Voters) == 0 && len(st.Masters) < 2 {
		return nil // the masters that a single one knows of may be another cluster's
	}
	replies := s.Peers.Survey(ctx, others)
	s.Node.Locate(locationsOf(replies, st.ClusterID, s.Node.Generation()))
	return s.checkGeneration(others, replies)
}

// locationsOf sorts the masters that have answered into those of a group and those of other clusters.
// An ID that answers from two addresses, as that of a cloned master does, is left at its stored one.
func locationsOf(replies []*api.LeaderReply, cluster string, generation uint64) consensus.Locations {
	l := consensus.Locations{Members: map[string]string{}}
	var cloned []string
	for _, r := range replies {
		switch id, address := r.GetOwnId(), r.GetOwnRaft(); {
		case address == "" || cluster == "" || r.GetClusterId() == "":
		case r.GetClusterId() != cluster:
			l.Foreign = append(l.Foreign, address)
		case r.GetGeneration() != generation:
		case l.Members[id] != "" && l.Members[id] != address:
			cloned = append(cloned, id)
		default:
			l.Members[id] = address
		}
	}
	for _, id := range cloned {
		delete(l.Members, id)
	}
	return l
}
