package invalidation

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/cachemaster/events"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
)

// TakeEvents hands events to the leader, which may be this master.
func (s *Service) TakeEvents(ctx context.Context, all []events.Event) (matched int64, err error) {
	if !s.Raft.Running() {
		return 0, errs.E(errs.Unavailable, "", "", replica.ErrNotEntered)
	}
	r := &api.PostEventsRequest{}
	for _, e := range all {
		r.Events = append(r.Events, &api.ObjectEvent{Bucket: e.Bucket, Key: []byte(e.Key), Removed: e.Removed})
	}
	ctx, cancel := context.WithTimeout(ctx, s.ApplyTimeout)
	defer cancel()
	// Its own go through gRPC, too, so that they have ended when it stops.
	leader, err := s.serviceAt(s.Raft.LeaderID())
	if err != nil {
		return 0, err
	}
	reply, err := leader.PostEvents(ctx, r)
	return reply.GetMatched(), err
}

// PostEvents implements api.NoticeServiceServer.
func (s *Service) PostEvents(ctx context.Context, r *api.PostEventsRequest) (*api.PostEventsReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	st, reply := s.Raft.State(), &api.PostEventsReply{}
	var all, arrived, removed []string
	for _, e := range r.GetEvents() {
		paths, dir := namespace.ObjectPaths(st, e.GetBucket(), string(e.GetKey()))
		switch {
		case len(paths) == 0:
			continue
		case e.GetRemoved():
			removed = append(removed, paths...)
		case !dir:
			arrived = append(arrived, paths...)
		}
		all = append(all, paths...)
		reply.Matched++
	}
	if len(all) == 0 {
		return reply, nil
	}
	if _, err := s.Post(ctx, append(all, s.Namespace.Emptied(ctx, removed)...), nil); err != nil {
		return nil, err
	}
	if !s.startLoads(ctx, convert.DistinctPaths(arrived)) { // the sender tries again
		return nil, errs.E(errs.Unavailable, "", "", errors.New("the loads that follow changes were not told"))
	}
	return reply, nil
}
