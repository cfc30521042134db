package group

import (
	"context"
	"time"

	"millrace/api"
)

// handOverPause is the least time between two tries of leaveBadDisk, each of which delays changes.
const handOverPause = 10 * time.Second

// leaveBadDisk lets another master lead if its disk is well, and this leader's is not. It reports whether it has tried.
func (s *Service) leaveBadDisk(ctx context.Context) bool {
	fault := s.Node.DiskFault()
	if fault == "" {
		return false
	}
	v, err := s.follower("")
	if a, _ := s.Announcements.Recent(string(v.ID)); err != nil || a.GetDiskFault() != "" {
		return false
	}
	s.PrepareHandOver(ctx)
	err = s.Node.Transfer(v)
	s.Log.WarnContext(ctx, "another master is to lead", "master", string(v.ID), "reason", fault, "error", err)
	return true
}

// MasterDisks returns what is wrong with the masters' disks, by ID, as far as the leader has heard.
func (s *Service) MasterDisks() map[string]string {
	if !s.Raft.Leading() {
		return s.told.Load().GetMasterDisks()
	}
	all := s.announced((*api.AnnounceRequest).GetDiskFault)
	if delete(all, s.Node.ID()); s.Node.DiskFault() != "" {
		all[s.Node.ID()] = boundedText(s.Node.DiskFault())
	}
	return all
}
