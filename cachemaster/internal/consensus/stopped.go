package consensus

import (
	"cmp"
	"crypto/rand"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	bolterrors "go.etcd.io/bbolt/errors"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/errs"
)

// Stopped is the Raft state in the data directory of a node that does not run. While it is
// open, no node can start there.
type Stopped struct {
	// Origin is the zero value in a new directory, and if it is damaged.
	Origin Origin

	dir   string
	log   *raftLog
	snaps *snapshotStore
}

// HasLog reports whether a node may ever have run in a directory.
func HasLog(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, logFile))
	return !errors.Is(err, os.ErrNotExist)
}

// OpenStopped opens a data directory. It is errs.Busy while a node runs there.
func OpenStopped(dir string) (_ *Stopped, err error) {
	s := &Stopped{dir: dir}
	if s.log, err = openRaftLog(dir, nil); errors.Is(err, bolterrors.ErrTimeout) {
		return nil, errs.E(errs.Busy, "", "", errors.New("it is in use by a master")).WithHint("stop that first")
	} else if err != nil {
		return nil, err
	}
	if s.Origin, err = ReadOrigin(dir); err == nil || errors.Is(err, os.ErrNotExist) || damage.In(err) != nil {
		// One snapshot is kept, so that Raft can never fall back on one of the old group.
		s.snaps, err = openSnapshots(dir, 1, newRaftLogger(slog.New(slog.DiscardHandler)))
	}
	if err == nil {
		_ = s.snaps.hideDamaged() // the state file or the log may do without
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close releases the directory.
func (s *Stopped) Close() error { return s.log.Close() }

// HasState reports whether the node has ever voted or received an entry.
func (s *Stopped) HasState() (bool, error) { return raft.HasExistingState(s.log, s.log, s.snaps) }

// Log returns the Raft log.
func (s *Stopped) Log() raft.LogStore { return s.log.checked() }

// RestoreAfter restores the newest snapshot into an FSM if it is beyond an index, and returns
// the snapshot's index; 0 if there is no such snapshot.
func (s *Stopped) RestoreAfter(index uint64, into raft.FSM) (uint64, error) {
	return s.snaps.restoreAfter(index, into)
}

// Discard removes the Raft state and the origin from a data directory, but not the ID. No node runs
// there, and the group does not count on it any more.
func Discard(dir string) error {
	for _, name := range []string{originFile, walFile, logFile, snapshotsDir} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// NewCluster describes a group of one node that replaces an old group.
type NewCluster struct {
	ID, Address string // of the node; an empty ID is as in Config
	Generation  uint64 // also the new group's first term
	Command     string // for Origin.Unfinished
	// FSM has the state to begin with, as of Index and Term.
	FSM         raft.FSM
	Index, Term uint64
	// Install puts that state in the place of the old one.
	Install func() error
}

// ForceNewCluster makes the directory that of a new group. No node starts on what an
// interruption leaves, and the call can be repeated: the old log is deleted only when a
// snapshot holds all of it.
func (s *Stopped) ForceNewCluster(c NewCluster) (err error) {
	if c.ID, err = masterID(c.ID, s.dir); err != nil {
		return err
	}
	o := Origin{Disk: rand.Text(), Generation: c.Generation, Unfinished: c.Command}
	if err := o.Write(s.dir); err != nil {
		return err
	}
	if err := s.snapshot(c); err != nil {
		return err
	}
	if err := s.snaps.removeHidden(); err != nil {
		return err
	}
	if err := s.log.write(s.log.Log.Discard); err != nil {
		return err
	}
	if err := s.log.DeleteRange(0, math.MaxUint64); err != nil {
		return err
	}
	// The vote is of an earlier term, and is replaced only because it may be damaged.
	err = cmp.Or(s.log.SetUint64([]byte(termKey), c.Generation), s.log.SetUint64([]byte(voteTermKey), 1), s.log.Set([]byte(candidateKey), nil), s.log.Err())
	if err != nil {
		return err
	}
	if err := c.Install(); err != nil {
		return err
	}
	o.Unfinished = ""
	return o.Write(s.dir)
}

// snapshot writes the new group's first snapshot. It tells Raft who the group is, and is what
// nodes that are added begin with.
func (s *Stopped) snapshot(c NewCluster) error {
	cut, err := c.FSM.Snapshot()
	if err != nil {
		return err
	}
	defer cut.Release()
	address, encoder := raft.NewInmemTransport(raft.ServerAddress(c.Address))
	voters := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(c.ID), Address: address}}}
	sink, err := s.snaps.Create(raft.SnapshotVersionMax, c.Index, c.Term, voters, c.Index, encoder)
	if err != nil {
		return err
	}
	return cut.Persist(sink)
}
