package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/replica"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

// Deps is what the service is given.
type Deps struct {
	Raft          *replica.Replica
	Node          *consensus.Node
	Peers         *Peers
	Members       *members.Table
	Announcements *members.Announcements
	Journal       *damage.Journal
	// OwnErrors returns the under-store errors of this master.
	OwnErrors func() []*api.UFSTrouble
	// OwnHealth returns this master's last survey of native under-stores, or nil.
	OwnHealth func() *api.NativeHealth
	// OwnEvidence is history.Guard.Evidence.
	OwnEvidence func() string
	// PrepareHandOver is called before this master gives up the lead.
	PrepareHandOver func(context.Context)

	Voters   []raft.Server // that bootstrap the group; none: this master alone
	Join     bool          // this master never bootstraps it
	Seeds    []string      // gRPC addresses of masters, from the configuration
	DataDir  string
	Version  string
	Security security.Transport
	Clock    await.Clock
	Log      *slog.Logger
}

// Service is this master's part in the group. It implements api.GroupServiceServer, but for
// Backup.
type Service struct {
	api.UnimplementedGroupServiceServer
	Deps

	// entered is false while the disk is empty and this master takes no part.
	entered atomic.Bool
	// told is the leader's last answer to an announcement.
	told atomic.Pointer[api.AnnounceReply]
}

// New returns the service. Open, Enter and Run follow in this order.
func New(deps Deps) *Service { return &Service{Deps: deps} }

// Leader implements api.GroupServiceServer.
func (s *Service) Leader(context.Context, *api.LeaderRequest) (*api.LeaderReply, error) {
	if !s.Raft.Running() {
		return &api.LeaderReply{}, nil
	}
	id, st := s.Node.LeaderID(), s.Raft.State()
	reply := &api.LeaderReply{
		Id: id, Address: st.Masters[id].GRPC, ClusterId: st.ClusterID, Generation: s.Node.Generation(),
		OwnId: s.Node.ID(), OwnRaft: s.Node.Address(),
	}
	if id == s.Node.ID() {
		reply.Address, reply.Leads = s.Raft.GRPC, s.Raft.Leading()
	}
	return reply, nil
}

// ListMasters implements api.GroupServiceServer.
func (s *Service) ListMasters(ctx context.Context, _ *api.ListMastersRequest) (*api.ListMastersReply, error) {
	if err := s.Raft.ConfirmLead(ctx); err != nil {
		return nil, err
	}
	servers, _, err := s.Node.Servers()
	if err != nil {
		return nil, err
	}
	reply := &api.ListMastersReply{}
	for _, v := range servers {
		id := string(v.ID)
		reply.Masters = append(reply.Masters, &api.GroupMember{
			Id: id, Address: s.Raft.State().Masters[id].GRPC, Raft: string(v.Address), State: s.stateOf(v),
		})
	}
	for _, id := range s.Announcements.IDs() {
		if !slices.ContainsFunc(servers, func(v raft.Server) bool { return string(v.ID) == id }) {
			a, _ := s.Announcements.Recent(id)
			state := masterWaiting
			if a.GetEmpty() {
				state = masterEmpty // it has not noticed yet that the group does not count on it
			}
			reply.Masters = append(reply.Masters, &api.GroupMember{Id: id, Address: a.GetGrpc(), Raft: a.GetRaft(), State: state})
		}
	}
	for _, g := range reply.GetMasters() {
		if a, ok := s.Announcements.Recent(g.GetId()); ok {
			g.AppliedIndex, g.Version = a.GetAppliedIndex(), a.GetBuild().GetVersion()
		}
		if g.GetId() == s.Node.ID() {
			g.AppliedIndex, g.Version = s.Raft.State().Index, s.Version
		}
	}
	slices.SortFunc(reply.GetMasters(), func(a, b *api.GroupMember) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return reply, nil
}

// The states of a master, as the leader sees it.
const (
	masterLeader   = "leader"
	masterFollower = "follower"
	masterSilent   = "silent"
	masterEmpty    = "empty"
	masterDamaged  = "damaged"
	masterJoining  = "joining"
	masterWaiting  = "waiting"
)

// stateOf returns the state of a member of the group. This master leads.
func (s *Service) stateOf(v raft.Server) string {
	a, heard := s.Announcements.Recent(string(v.ID))
	switch {
	case string(v.ID) == s.Node.ID():
		return masterLeader
	case !heard:
		return masterSilent
	case a.GetEmpty() && a.GetDamage() != "":
		return masterDamaged
	case a.GetEmpty():
		return masterEmpty
	case v.Suffrage != raft.Voter:
		return masterJoining
	}
	return masterFollower
}

// AddMaster implements api.GroupServiceServer. The master gets the log first
// and its vote when it has caught up: one that cannot would otherwise count
// for the majority and bring nothing.
func (s *Service) AddMaster(ctx context.Context, r *api.AddMasterRequest) (*api.AddMasterReply, error) {
	id := r.GetId()
	if err := s.Raft.ConfirmLead(ctx); err != nil {
		return nil, err
	}
	v, member, err := s.Node.Member(id)
	if err != nil {
		return nil, err
	}
	if member && v.Suffrage == raft.Voter {
		return &api.AddMasterReply{}, nil
	}
	a, heard := s.Announcements.Recent(id)
	if !heard {
		return nil, s.unheard(id)
	}
	if a.GetEmpty() {
		if member { // it was stopped before it got the log, and waits for its removal; it has never voted
			err = s.Node.Remove(id)
		}
		return nil, cmp.Or[error](err, errs.E(errs.Unavailable, "add master", id, errors.New("it is about to begin")))
	}
	if !member {
		if err := s.Node.AddNonvoter(id, a.GetRaft()); err != nil {
			return nil, err
		}
	}
	if err := s.awaitCaughtUp(ctx, id); err != nil {
		return nil, err // it stays without a vote; the next attempt goes on
	}
	if err := s.Node.AddVoter(id, a.GetRaft()); err != nil {
		return nil, err
	}
	return &api.AddMasterReply{}, s.Raft.Register(ctx, fsm.Master{ID: id, GRPC: a.GetGrpc(), HTTP: a.GetHttp()})
}

// unheard explains why a master without a recent announcement cannot be added. One that was heard
// before may be back soon: it announces nothing while it creates its Raft log, however slow its disk is.
func (s *Service) unheard(id string) error {
	if s.Announcements.Knows(id) {
		return &rpcerr.Outside{Err: errs.E(errs.Unavailable, "add master", id, errors.New("it has stopped announcing itself to the leader")).
			WithHint("check that it runs, and read its log")}
	}
	return errs.E(errs.NotFound, "add master", id, errors.New("no master of this ID has announced itself to the leader")).
		WithHint("start it with its own id, the group's voters, and the addresses of the masters (cluster.masters)")
}

// awaitCaughtUp waits until a master has applied what this one has now.
func (s *Service) awaitCaughtUp(ctx context.Context, id string) error {
	want := s.Raft.State().Index
	for {
		news := s.Announcements.Changed.Next()
		if a, ok := s.Announcements.Recent(id); ok && a.GetAppliedIndex() >= want {
			return nil
		}
		if !s.Raft.Leading() {
			return s.Node.NotLeader()
		}
		if err := await.Receive(ctx, s.Raft.Stopping(), news); err != nil {
			return errs.Wrap(err, "wait until it has caught up: master", id)
		}
	}
}

// RemoveMaster implements api.GroupServiceServer. A leader that is to be
// removed hands over, so that the next one removes it.
func (s *Service) RemoveMaster(ctx context.Context, r *api.RemoveMasterRequest) (*api.RemoveMasterReply, error) {
	id := r.GetId()
	if err := s.Raft.ConfirmLead(ctx); err != nil {
		return nil, err
	}
	servers, _, err := s.Node.Servers()
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(servers, func(v raft.Server) bool { return string(v.ID) == id }) {
		if err := s.mayRemove(ctx, servers, id); err != nil {
			return nil, err
		}
		if id == s.Node.ID() {
			s.PrepareHandOver(ctx)
			s.Node.HandOver(ctx)
			return nil, s.Node.NotLeader()
		}
		if err := s.Node.Remove(id); err != nil {
			return nil, err
		}
		if a, _ := s.Announcements.Recent(id); a.GetDamage() != "" {
			s.Node.RenewSnapshot() // it will be sent one, and an older one may have damage from before the checksums
		}
		// It may be added only after it has noticed, if its disk is empty.
		s.Announcements.Forget(id)
	} else if _, known := s.Raft.State().Masters[id]; !known {
		return &api.RemoveMasterReply{}, s.isOut(id)
	}
	_, err = s.Raft.Apply(ctx, fsm.Command{RemoveMaster: &fsm.RemoveMaster{ID: id}})
	return &api.RemoveMasterReply{}, err
}

// isOut returns nil if a master that the group does not count on is there all the
// same: it waits to be added, as after its removal.
func (s *Service) isOut(id string) error {
	if err := s.Node.Barrier(); err != nil { // its removal may be under way still
		return err
	}
	if _, heard := s.Announcements.Recent(id); heard {
		return nil
	}
	return errs.E(errs.NotFound, "remove master", id, errors.New("no master of the group has this ID")).
		WithHint("if it was removed before, that is done: masters ls lists the group")
}

// mayRemove refuses to remove a master when what is left could not go on.
func (s *Service) mayRemove(ctx context.Context, servers []raft.Server, id string) error {
	others := slices.DeleteFunc(slices.Clone(servers), func(v raft.Server) bool { return v.Suffrage != raft.Voter || string(v.ID) == id })
	if len(others) == 0 {
		return errs.E(errs.Invalid, "remove master", id, errors.New("it is the only one of the group"))
	}
	away := s.away(ctx, others)
	if len(others)-len(away) > len(others)/2 {
		return nil
	}
	return &rpcerr.Outside{Err: errs.E(errs.Unavailable, "remove master", id, fmt.Errorf(
		"the group could not continue without it: of the %d others %s cannot take part", len(others), strings.Join(away, ", "))).
		WithHint("bring those back first, or remove them first")}
}

// away returns the IDs of those voters that cannot take part. What was heard of one
// may be seconds old, so each is asked whether it follows this master now.
func (s *Service) away(ctx context.Context, voters []raft.Server) []string {
	follows := make([]bool, len(voters))
	var wg sync.WaitGroup
	for i, v := range voters {
		switch s.stateOf(v) {
		case masterLeader:
			follows[i] = true
		case masterFollower:
			wg.Go(func() {
				says, err := ask(ctx, s.Peers, s.Raft.State().Masters[string(v.ID)].GRPC, func(ctx context.Context, c api.GroupServiceClient) (*api.LeaderReply, error) {
					return c.Leader(ctx, &api.LeaderRequest{}, grpc.WaitForReady(true))
				})
				follows[i] = err == nil && says.GetId() == s.Node.ID()
			})
		}
	}
	wg.Wait()
	var away []string
	for i, v := range voters {
		if !follows[i] {
			away = append(away, string(v.ID))
		}
	}
	return away
}

// TransferLeadership implements api.GroupServiceServer.
func (s *Service) TransferLeadership(ctx context.Context, r *api.TransferLeadershipRequest) (*api.TransferLeadershipReply, error) {
	id := r.GetId()
	if err := s.Raft.ConfirmLead(ctx); err != nil {
		return nil, err
	}
	if id == s.Node.ID() {
		return &api.TransferLeadershipReply{}, nil
	}
	v, err := s.awaitFollower(ctx, id)
	if err != nil {
		return nil, err
	}
	s.PrepareHandOver(ctx)
	if err := s.Node.Transfer(ctx, v); err != nil && !errors.As(err, new(*rpcerr.NotLeader)) {
		return nil, err
	}
	return &api.TransferLeadershipReply{}, nil
}

// awaitFollower returns the follower of an ID; without one, that which has
// applied most. A leader that was just elected has to hear of them first.
func (s *Service) awaitFollower(ctx context.Context, id string) (raft.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, members.SilentAfter)
	defer cancel()
	for {
		news := s.Announcements.Changed.Next()
		v, err := s.follower(id)
		if errs.KindOf(err) != errs.Unavailable {
			return v, err
		}
		if await.Receive(ctx, s.Raft.Stopping(), news) != nil {
			return v, err
		}
	}
}

// follower returns the follower of an ID, or of those with the best disks that which has applied most. It is
// errs.Unavailable if it could not lead now.
func (s *Service) follower(id string) (raft.Server, error) {
	const op = "transfer leadership to"
	servers, _, err := s.Node.Servers()
	if err != nil {
		return raft.Server{}, err
	}
	servers = slices.DeleteFunc(slices.Clone(servers), func(v raft.Server) bool {
		return v.Suffrage != raft.Voter || string(v.ID) == s.Node.ID() || id != "" && string(v.ID) != id
	})
	if len(servers) == 0 {
		return raft.Server{}, errs.E(errs.NotFound, op, id, errors.New("the group has no such voter"))
	}
	applied := func(v raft.Server) uint64 { a, _ := s.Announcements.Recent(string(v.ID)); return a.GetAppliedIndex() }
	best := slices.MinFunc(servers, func(x, y raft.Server) int {
		return cmp.Or(cmp.Compare(s.diskSeverity(x), s.diskSeverity(y)), cmp.Compare(applied(y), applied(x)))
	})
	if state := s.stateOf(best); state != masterFollower {
		return raft.Server{}, errs.E(errs.Unavailable, op, string(best.ID), fmt.Errorf("it is %s", state))
	}
	return best, nil
}
