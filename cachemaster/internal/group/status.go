package group

import (
	"cmp"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/security"
)

// Each member reports its security mode: workers by their heartbeats, masters by
// their announcements, which the leader answers with those of all.

func (s *Service) ownSecurity() *api.MemberSecurity {
	t := s.Security
	return &api.MemberSecurity{Mode: t.Mode(), ExpiresMs: convert.Millis(t.Expiry()), Plain: t.Plain()}
}

// securityOf names what a member has told.
func securityOf(member string, told *api.MemberSecurity) *api.MemberSecurity {
	return &api.MemberSecurity{Member: member, Mode: cmp.Or(told.GetMode(), security.Off), ExpiresMs: told.GetExpiresMs(), Plain: told.GetPlain()}
}

// mastersSecurity returns that of this master and of the others that the leader hears of.
func (s *Service) mastersSecurity() []*api.MemberSecurity {
	own := securityOf("master "+s.Node.ID(), s.ownSecurity())
	if told := s.told.Load(); told != nil && !s.Raft.Leading() {
		return append(slices.DeleteFunc(slices.Clone(told.GetSecurity()), func(m *api.MemberSecurity) bool { return m.GetMember() == own.GetMember() }), own)
	}
	all := []*api.MemberSecurity{own}
	for _, id := range s.Announcements.IDs() {
		if a, ok := s.Announcements.Recent(id); ok && id != s.Node.ID() {
			all = append(all, securityOf("master "+id, a.GetSecurity()))
		}
	}
	return all
}

// SecurityStatus returns that of all members; nothing where it is off for them all.
func (s *Service) SecurityStatus() []*api.MemberSecurity {
	all := s.mastersSecurity()
	for _, w := range s.Members.Live() {
		told := s.Members.SecurityOf(w.ID)
		all = append(all, securityOf("worker "+w.ID, told))
	}
	if !slices.ContainsFunc(all, func(s *api.MemberSecurity) bool { return s.GetMode() != security.Off }) {
		return nil
	}
	slices.SortFunc(all, func(a, b *api.MemberSecurity) int { return cmp.Compare(a.GetMember(), b.GetMember()) })
	return all
}

// Versions returns those of the masters' programs, by ID, as far as they are
// known. The leader hears of all, and tells the others.
func (s *Service) Versions() map[string]string {
	if told := s.told.Load().GetVersions(); len(told) > 0 && !s.Raft.Leading() {
		return told
	}
	all := map[string]string{s.Node.ID(): s.Version}
	if s.Raft.Leading() {
		for _, id := range s.Announcements.IDs() {
			a, _ := s.Announcements.Recent(id)
			all[id] = a.GetBuild().GetVersion()
		}
	}
	return all
}

// Masters describes the voters, in the order of their IDs.
func (s *Service) Masters(st *fsm.State, leader string) []*api.MasterInfo {
	var infos []*api.MasterInfo
	versions := s.Versions()
	servers, _, err := s.Node.Servers()
	if err != nil {
		return nil
	}
	for _, v := range servers {
		info := &api.MasterInfo{Id: string(v.ID), Address: st.Masters[string(v.ID)].GRPC, State: "follower", Version: versions[string(v.ID)]}
		info.Http = st.Masters[string(v.ID)].HTTP
		if string(v.ID) == s.Node.ID() {
			info.Address, info.Http = s.Raft.GRPC, s.Raft.HTTP
			if s.Node.Candidate() {
				info.State = "candidate"
			}
		}
		if string(v.ID) == leader {
			info.State = "leader"
		}
		infos = append(infos, info)
	}
	slices.SortFunc(infos, func(a, b *api.MasterInfo) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return infos
}

// build is what this master announces of itself.
func (s *Service) build() *api.Build {
	return &api.Build{Version: s.Version}
}

// LeaderErrors returns the under-store errors of the leader, if that is another master.
func (s *Service) LeaderErrors() []*api.UFSTrouble {
	if s.Raft.Leading() {
		return nil
	}
	return s.told.Load().GetUfsTroubles()
}

// NativeHealth returns the leader's last survey of native under-stores. It must not be changed.
// Without a leader it is nil, since nobody keeps it current.
func (s *Service) NativeHealth() *api.NativeHealth {
	switch s.Node.LeaderID() {
	case "":
		return nil
	case s.Node.ID():
		return s.OwnHealth()
	default:
		return s.told.Load().GetNative()
	}
}

// OldImage returns how the leader knows that the masters have started from an old image; "" if it does not.
func (s *Service) OldImage() string {
	if s.Raft.Leading() {
		return s.OwnEvidence()
	}
	return s.told.Load().GetOldImage()
}
