package group

import (
	"context"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
)

// handOverPause is the least time between two tries of leaveBadDisk, each of which delays changes.
const handOverPause = 10 * time.Second

// leaveBadDisk lets another master lead if its disk is better than this leader's. It reports whether it has tried.
func (s *Service) leaveBadDisk(ctx context.Context) bool {
	fault, severity := s.Node.DiskFault()
	if severity == 0 {
		return false
	}
	v, err := s.follower("")
	if err != nil || s.diskSeverity(v) >= severity {
		return false
	}
	s.PrepareHandOver(ctx)
	err = s.Node.Transfer(ctx, v)
	s.Log.WarnContext(ctx, "another master is to lead", "master", string(v.ID), "reason", fault, "error", err)
	return true
}

// diskSeverity ranks a follower's disk, and a master that is no follower last.
func (s *Service) diskSeverity(v raft.Server) uint32 {
	if s.stateOf(v) != masterFollower {
		return math.MaxUint32
	}
	a, _ := s.Announcements.Recent(string(v.ID))
	return a.GetDiskSeverity()
}

// MasterDisks returns what is wrong with the masters' disks, by ID, as far as the leader has heard.
func (s *Service) MasterDisks() map[string]string {
	if !s.Raft.Leading() {
		return s.told.Load().GetMasterDisks()
	}
	all := s.announced((*api.AnnounceRequest).GetDiskFault)
	delete(all, s.Node.ID())
	if fault, _ := s.Node.DiskFault(); fault != "" {
		all[s.Node.ID()] = boundedText(fault)
	}
	return all
}
