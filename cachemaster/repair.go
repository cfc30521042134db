package cachemaster

import (
	"errors"
	"os"
	"path/filepath"
	"time"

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
	switch {
	case found == nil:
		return m.empty()
	case found.Path == filepath.Join(m.deps.DataDir, stateFile):
		return m.dropState(found)
	case !m.hasPeers():
		return errs.E(errs.Corrupt, "", "", found).WithHint("check the disk; then run `millrace masters recover`, or restore a backup")
	}
	m.log.Error("this master is damaged, and is rebuilt from the others", "error", found)
	m.journal.Note(damage.Report{Cause: found.Error(), Found: m.clock.Now(), Stage: damage.Leaving, Member: m.journal.Last().Member})
	return nil
}

func (m *Master) hasPeers() bool {
	known := len(m.current.Load().store.State().Masters)
	return known > 1 || known == 0 && len(m.cfg.Voters) > 1
}

// dropState gives up the state file, so that Raft makes it again.
func (m *Master) dropState(found *damage.Error) error {
	m.log.Error("the master's state is damaged, and is rebuilt from its snapshot and its log: check the disk", "error", found)
	report := m.journal.Last()
	report.Cause, report.Found = found.Error(), m.clock.Now()
	if err := m.journal.Save(report); err != nil {
		return errors.Join(found, err)
	}
	return m.setStateAside()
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
	if report.Stage = damage.Healthy; report.Member {
		report.Stage = damage.Joining
	}
	return m.journal.Save(report)
}

func (m *Master) setStateAside() error {
	dir := m.deps.DataDir
	return errs.Wrap(os.Rename(filepath.Join(dir, stateFile), filepath.Join(dir, damagedStateFile)), "set aside the state in", dir)
}
