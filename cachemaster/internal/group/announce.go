package group

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
)

const (
	// announceInterval is how often a master tells the leader that it is there.
	announceInterval = time.Second
	// maxAddress bounds an address, in bytes.
	maxAddress = 4 << 10
	// maxText bounds the description of damage or of a disk's fault, in bytes.
	maxText = 4 << 10
)

// Run announces this master to the leader until ctx ends. The only voter announces nothing:
// the masters that it knows of may be those of another cluster on the same host.
func (s *Service) Run(ctx context.Context) {
	told, pause, handed := false, time.Duration(0), time.Time{}
	refused := rate.Sometimes{Interval: time.Minute}
	for await.Sleep(ctx, s.Clock, pause) == nil {
		pause = announceInterval
		if s.Raft.Leading() || s.Node.Alone() {
			if s.setApart(false); s.Clock.Now().Sub(handed) >= handOverPause && s.leaveBadDisk(ctx) {
				handed = s.Clock.Now()
			}
			continue
		}
		reply, err := s.announceOnce(ctx)
		if err == nil {
			s.setApart(!reply.GetMember())
			s.told.Store(reply)
		}
		switch {
		case errors.Is(err, errs.Incompatible):
			refused.Do(func() { s.Log.ErrorContext(ctx, "this master cannot take part in the group", "error", err) })
		case err != nil:
			s.Log.DebugContext(ctx, "announcing this master", "error", err)
			pause = bootstrapPause // a new leader should hear of it soon
		case reply.GetMember():
			told = false
		case !told:
			told = true
			s.Log.WarnContext(ctx, "this master does not belong to the group: it waits to be added, or may be stopped",
				"command", "millrace masters add "+s.Node.ID())
		}
	}
}

// setApart records whether the group counts on this master.
func (s *Service) setApart(apart bool) {
	if s.Raft.SetApart(apart) {
		s.Members.Changed.Notify() // streams end, or go on
	}
}

func (s *Service) announceOnce(ctx context.Context) (*api.AnnounceReply, error) {
	if s.ownDamage() != "" {
		_, reply, err := s.announceToOwnLeader(ctx)
		return reply, err
	}
	addresses := s.others()
	if s.Raft.Running() {
		if leader := s.Raft.State().Masters[s.Node.LeaderID()].GRPC; leader != "" && leader != s.Raft.GRPC {
			addresses = append([]string{leader}, addresses...)
		}
	}
	return s.announceTo(ctx, addresses)
}

// announceToOwnLeader is for a damaged master: its state may be empty, and the leader of another cluster would answer too.
func (s *Service) announceToOwnLeader(ctx context.Context) (address string, _ *api.AnnounceReply, _ error) {
	leader, err := s.findLeader(ctx)
	if err != nil {
		return "", nil, err
	}
	reply, err := s.announceTo(ctx, []string{leader.GetAddress()})
	return leader.GetAddress(), reply, err
}

func (s *Service) announceTo(ctx context.Context, addresses []string) (*api.AnnounceReply, error) {
	fault, severity := s.Node.DiskFault()
	in := &api.AnnounceRequest{
		Id: s.Node.ID(), Grpc: s.Raft.GRPC, Http: s.Raft.HTTP, Raft: s.Node.Address(),
		AppliedIndex: s.Raft.State().Index, Empty: !s.entered.Load(), Build: s.build(), Security: s.ownSecurity(), Damage: s.ownDamage(),
		DiskFault: boundedText(fault), DiskSeverity: severity,
	}
	return askLeader(ctx, s.Peers, addresses, func(ctx context.Context, c api.GroupServiceClient) (*api.AnnounceReply, error) {
		return c.Announce(ctx, in)
	})
}

// Announce implements api.GroupServiceServer.
func (s *Service) Announce(ctx context.Context, r *api.AnnounceRequest) (*api.AnnounceReply, error) {
	confirm := s.Raft.ConfirmLead
	if r.GetDamage() != "" && r.GetEmpty() {
		confirm = s.Raft.Confirm // its state may be newer than that of masters from an old image
	}
	if err := confirm(ctx); err != nil {
		return nil, err
	}
	if err := checkAnnouncement(r); err != nil {
		return nil, err
	}
	if applied := r.GetAppliedIndex(); applied > 0 && applied < s.Node.Generation() {
		// It is of a group that was replaced, and its ID may be a member's by now.
		return &api.AnnounceReply{}, nil
	}
	_, member, err := s.Node.Member(r.GetId())
	if err != nil {
		return nil, err
	}
	s.Announcements.Put(r)
	switch {
	case !member && r.GetEmpty():
		// It relies on our word: its removal must be committed.
		if err := s.Node.Barrier(); err != nil {
			return nil, err
		}
		_, member, err = s.Node.Member(r.GetId())
		return &api.AnnounceReply{Member: member, Versions: s.Versions()}, err
	case !member, r.GetEmpty():
		return &api.AnnounceReply{Member: member, Versions: s.Versions()}, nil
	}
	if err := s.readdress(ctx, r); err != nil {
		return nil, err
	}
	return &api.AnnounceReply{
		Member: true, Versions: s.Versions(), UfsTroubles: s.OwnErrors(), Security: s.mastersSecurity(),
		Native: s.OwnHealth(), OldImage: s.OwnEvidence(), DamagedMasters: s.DamagedMasters(), MasterDisks: s.MasterDisks(),
	}, nil
}

// readdress stores the addresses that a member announces, unless another master announces one of them too.
func (s *Service) readdress(ctx context.Context, r *api.AnnounceRequest) error {
	stored, _, err := s.Node.Member(r.GetId())
	if err != nil {
		return err
	}
	if string(stored.Address) != r.GetRaft() || s.Raft.State().Masters[r.GetId()].GRPC != r.GetGrpc() {
		if other := s.rivalOf(r); other != "" {
			err := errs.E(errs.Invalid, "announce master", r.GetId(), fmt.Errorf("master %s has the address %s or %s too", other, r.GetGrpc(), r.GetRaft())).
				WithHint("correct their listen and advertise keys")
			s.Log.WarnContext(ctx, "two masters have one address", "error", err)
			return err
		}
		if err := s.Node.Readdress(r.GetId(), r.GetRaft()); err != nil {
			return err
		}
	}
	return s.Raft.Register(ctx, fsm.Master{ID: r.GetId(), GRPC: r.GetGrpc(), HTTP: r.GetHttp()})
}

// rivalOf returns the ID of a running master that has an address of an announcement too, or "".
func (s *Service) rivalOf(r *api.AnnounceRequest) string {
	if r.GetRaft() == s.Node.Address() || r.GetGrpc() == s.Raft.GRPC {
		return s.Node.ID()
	}
	for _, id := range s.Announcements.IDs() {
		if a, _ := s.Announcements.Recent(id); id != r.GetId() && (a.GetRaft() == r.GetRaft() || a.GetGrpc() == r.GetGrpc()) {
			return id
		}
	}
	return ""
}

// announced returns one text of the recent announcements, by ID, where it is not empty.
func (s *Service) announced(text func(*api.AnnounceRequest) string) map[string]string {
	all := map[string]string{}
	for _, id := range s.Announcements.IDs() {
		if a, _ := s.Announcements.Recent(id); text(a) != "" {
			all[id] = text(a)
		}
	}
	return all
}

// boundedText returns a text as an announcement can hold it.
func boundedText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxText)], "?")
}

func checkAnnouncement(r *api.AnnounceRequest) error {
	switch {
	case r.GetId() == "" || len(r.GetId()) > convert.MaxIDLength:
		return errs.E(errs.Invalid, "announce master", "", errors.New("its ID is missing or too long"))
	case r.GetGrpc() == "" || r.GetRaft() == "":
		return errs.E(errs.Invalid, "announce master", r.GetId(), errors.New("an address is missing"))
	case max(len(r.GetGrpc()), len(r.GetHttp()), len(r.GetRaft())) > maxAddress:
		return errs.E(errs.Invalid, "announce master", r.GetId(), errors.New("an address is too long"))
	case max(len(r.GetDamage()), len(r.GetDiskFault())) > maxText:
		return errs.E(errs.Invalid, "announce master", r.GetId(), errors.New("the description of its damage or its disk is too long"))
	}
	return convert.CheckBuild("announce master", r.GetId(), r.GetBuild())
}
