package group

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/internal/errs"
)

// A vote that a master gave and then lost with its disk could be given twice, and what it
// acknowledged could be lost. So an empty disk takes part in two cases only.
//
// Either the group is bootstrapped with it. Each disk has a random mark. All voters must be
// seen with empty disks at the same time, each remembers the marks that it saw, and none
// takes part whose mark another one does not know.
//
// Or the group does not count on this master: its removal was committed by a majority
// without the lost votes, and it waits to be added.

const (
	// bootstrapPause is between two rounds of asking the other voters.
	bootstrapPause = 200 * time.Millisecond
	// groupTimeout bounds one question to another master.
	groupTimeout = time.Second
	// bootstrapWarnAfter is when the voters that are still missing are logged.
	bootstrapWarnAfter = 10 * time.Second
)

// Open opens the node's files. It comes before any call is served.
func (s *Service) Open(ctx context.Context) error {
	if s.Journal.Last().Stage == damage.Leaving {
		return s.Node.Identify()
	}
	if err := s.Node.Open(ctx); err != nil {
		return err
	}
	empty, err := s.Node.Empty()
	s.entered.Store(!empty)
	return err
}

// Enter starts the Raft node. A master with state goes on at once. One of the first voters
// waits for the others. Any other waits until the group does not count on it. A damaged one
// leaves the group instead.
func (s *Service) Enter(ctx context.Context) error {
	if s.Journal.Last().Stage == damage.Leaving {
		return s.leave(ctx)
	}
	f, err := consensus.ReadOrigin(s.DataDir)
	if err = cmp.Or(err, f.Usable(s.DataDir)); err != nil {
		return err
	}
	if s.entered.Load() {
		if err := s.Node.JoinGeneration(f.Generation); err != nil {
			return err
		}
		if err := s.survey(ctx); err != nil {
			return err
		}
		return s.Node.Start(nil)
	}
	if s.bootstraps() && s.ownDamage() == "" {
		voters, err := s.bootstrap(ctx)
		if err != nil {
			return err
		}
		if len(voters) > 0 {
			s.entered.Store(true) // from here on it may vote
			return s.Node.Start(voters)
		}
	}
	if err := s.awaitRemoval(ctx); err != nil {
		return err
	}
	s.Log.InfoContext(ctx, "this master waits to be added to the group", "command", "millrace masters add "+s.Node.ID())
	s.entered.Store(true)
	return s.Node.Start(nil)
}

// bootstraps reports whether this master is one of the first voters.
func (s *Service) bootstraps() bool {
	listed := slices.ContainsFunc(s.Voters, func(v raft.Server) bool { return string(v.ID) == s.Node.ID() })
	return !s.Join && (listed || len(s.Voters) == 0)
}

// bootstrap waits until all first voters are up, and returns them. It returns none if one of
// them is in a group that this disk does not belong to.
func (s *Service) bootstrap(ctx context.Context) ([]raft.Server, error) {
	origin, err := consensus.ReadOrigin(s.DataDir)
	if err != nil {
		return nil, err
	}
	origin.Generation = 0 // it may have waited to be added to another group
	began, told := s.Clock.Now(), false
	for {
		heard := s.askVoters(ctx, origin.Disk)
		var missing []string
		origin.Disks = map[string]string{}
		for _, v := range s.Voters {
			id := string(v.ID)
			reply := heard[id]
			switch {
			case id == s.Node.ID():
			case reply == nil:
				missing = append(missing, id)
			case reply.GetFounded() && !reply.GetKnown():
				return nil, nil
			default:
				origin.Disks[id] = reply.GetDisk()
			}
		}
		if len(missing) == 0 {
			return s.firstVoters(), origin.Write(s.DataDir)
		}
		if !told && s.Clock.Now().Sub(began) > bootstrapWarnAfter {
			told = true
			s.Log.WarnContext(ctx, "the group is bootstrapped when all of its masters are up",
				"missing", strings.Join(missing, ", "), "asked", strings.Join(s.others(), ", "))
		}
		if err := await.Sleep(ctx, s.Clock, bootstrapPause); err != nil {
			return nil, err
		}
	}
}

// firstVoters returns the configured voters, or this master alone.
func (s *Service) firstVoters() []raft.Server {
	if len(s.Voters) > 0 {
		return s.Voters
	}
	return []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(s.Node.ID()), Address: raft.ServerAddress(s.Node.Address())}}
}

// askVoters exchanges disk marks with the other masters, and returns their answers by ID.
func (s *Service) askVoters(ctx context.Context, disk string) map[string]*api.FoundReply {
	if len(s.Voters) < 2 {
		return nil
	}
	replies := askAll(ctx, s.Peers, s.others(), func(ctx context.Context, c api.GroupServiceClient) (*api.FoundReply, error) {
		return c.Found(ctx, &api.FoundRequest{Id: s.Node.ID(), Disk: disk})
	})
	heard := make(map[string]*api.FoundReply, len(replies))
	for _, r := range replies {
		if r != nil {
			heard[r.GetId()] = r
		}
	}
	return heard
}

// awaitRemoval waits until the leader says that the group does not count on
// this master.
func (s *Service) awaitRemoval(ctx context.Context) error {
	told := false
	for {
		reply, err := s.announceOnce(ctx)
		switch {
		case err == nil && !reply.GetMember():
			if leader, err := s.findLeader(ctx); err == nil {
				return s.Node.JoinGeneration(leader.GetGeneration())
			}
		case err == nil && !told:
			told = true
			s.Log.WarnContext(ctx, "this master's disk is empty, but the group counts on what it held: it takes no part until it is removed",
				"command", "millrace masters remove "+s.Node.ID())
		}
		if err := await.Sleep(ctx, s.Clock, announceInterval); err != nil {
			return err
		}
	}
}

// others returns the gRPC addresses of the other masters, as far as they are
// known.
func (s *Service) others() []string {
	known := map[string]bool{}
	for _, a := range slices.Concat(s.Seeds, s.Journal.Last().Masters) {
		known[a] = true
	}
	for _, o := range s.Raft.State().Masters {
		if o.ID != s.Node.ID() {
			known[o.GRPC] = true
		}
	}
	delete(known, s.Raft.GRPC)
	delete(known, "")
	return slices.Sorted(maps.Keys(known))
}

// Found implements api.GroupServiceServer.
func (s *Service) Found(_ context.Context, r *api.FoundRequest) (*api.FoundReply, error) {
	if r.GetId() == s.Node.ID() {
		return nil, errs.E(errs.Invalid, "bootstrap group", r.GetId(), errors.New("two masters have this ID, or this one asked itself"))
	}
	// In this order: the file is written before the master enters.
	entered := s.entered.Load() || s.ownDamage() != ""
	f, err := consensus.ReadOrigin(s.DataDir)
	if err != nil {
		return nil, err
	}
	return &api.FoundReply{
		Id: s.Node.ID(), Disk: f.Disk, Founded: entered,
		Known: r.GetDisk() != "" && f.Disks[r.GetId()] == r.GetDisk(),
	}, nil
}
