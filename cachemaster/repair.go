package cachemaster

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/group"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// A damaged state file is made again from the master's own snapshot and log. For any other damage
// the master is rebuilt from the others.

const (
	// damagedStateFile is the last state file that was given up. Nothing reads it.
	damagedStateFile = stateFile + ".damaged"
	// A master that keeps finding damage exits. A rebuild takes up to three restarts.
	restartBurst, restartInterval = 10, 10 * time.Minute
)

// needsRepair reports whether an instance has ended for a cause that repair removes.
func needsRepair(cause error) bool { return damage.In(cause) != nil || errors.Is(cause, group.ErrLeft) }

// repair takes the next step, between two instances.
func (m *Master) repair(cause error) error {
	found := damage.In(cause)
	if found == nil {
		return m.empty()
	}
	report, st := m.reportOf(found), m.current.Load().store.State()
	if st.ClusterID != "" {
		report.ClusterID, report.Masters = st.ClusterID, nil
		for _, master := range st.Masters {
			report.Masters = append(report.Masters, master.GRPC)
		}
	}
	switch known := len(report.Masters); {
	case found.Path == filepath.Join(m.deps.DataDir, stateFile):
		return m.dropState(report)
	case known == 1 || known == 0 && len(m.cfg.Voters) < 2:
		return errs.E(errs.Corrupt, "", "", found).WithHint("check the disk; then run `millrace masters recover`, or restore a backup")
	}
	m.log.Error("this master is damaged, and is rebuilt from the others", "error", found)
	report.Stage = damage.Leaving
	m.journal.Note(report)
	return nil
}

// reportOf returns the journal's report with new damage.
func (m *Master) reportOf(found *damage.Error) damage.Report {
	report := m.journal.Last()
	report.Cause, report.Found = found.Error(), m.clock.Now()
	return report
}

// dropState gives up the state file, so that Raft makes it again.
func (m *Master) dropState(report damage.Report) error {
	m.log.Error("the master's state is damaged, and is rebuilt from its snapshot and its log: check the disk", "error", report.Cause)
	return cmp.Or(m.setStateAside(), m.journal.Save(report))
}

// empty makes the directory that of a new master, after the group has removed this one.
func (m *Master) empty() error {
	if m.current.Load().store.State().Index > 0 { // else the earlier file says more
		if err := m.setStateAside(); err != nil {
			return err
		}
	}
	if err := errors.Join(consensus.Discard(m.deps.DataDir), vfs.OS().SyncDir(m.deps.DataDir)); err != nil {
		return errs.Wrap(err, "empty", m.deps.DataDir)
	}
	report := m.journal.Last()
	report.Stage = damage.Joining
	return m.journal.Save(report)
}

// setStateAside keeps the state file under another name, unless the disk needs the space for the new
// one and a snapshot.
func (m *Master) setStateAside() error {
	dir, path := m.deps.DataDir, filepath.Join(m.deps.DataDir, stateFile)
	var disk unix.Statfs_t
	if info, err := os.Stat(path); err == nil && unix.Statfs(dir, &disk) == nil && disk.Bavail*uint64(disk.Bsize) < 2*uint64(info.Size()) {
		return os.Remove(path)
	}
	return os.Rename(path, filepath.Join(dir, damagedStateFile))
}
