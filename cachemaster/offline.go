package cachemaster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/group"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/internal/security"
)

const (
	// draftFile is the state of a new group until it takes the place of stateFile.
	draftFile = "draft.db"
	// clockSlack is how far this host's clock may be behind that of the last leader.
	clockSlack = time.Minute
)

// The values of consensus.Origin.Unfinished.
const (
	byRestore = "restore"
	byRecover = "recover"
)

// Offline is a master that does not run, and is to become the only master of its cluster.
type Offline struct {
	Config Config
	// DataDir exists and is nobody else's.
	DataDir string
	// Raft is the address of its Raft listener. The master corrects it when it leads.
	Raft string
	// Masters, Security and Version are as in Deps.
	Masters  []string
	Security security.Transport
	Version  string
	// Now is the time, from which the new group has its generation.
	Now time.Time
}

// Salvage describes the state that a new group begins with.
type Salvage struct {
	ClusterID string `json:"cluster_id"`
	// Index is that of the last entry of the old group's log that is in it.
	Index uint64 `json:"index"`
	// AsOf is when the backup was taken, or that entry was made; zero if unknown.
	AsOf time.Time `json:"as_of,omitzero"`
	// Unconfirmed counts the changes in it that the old group may never have committed.
	Unconfirmed int `json:"unconfirmed"`
	// Masters are the IDs of the old group.
	Masters []string `json:"masters"`

	UnderStores int `json:"under_stores"`
	Workers     int `json:"workers"`
	Rules       int `json:"rules"`
	Jobs        int `json:"jobs"`
	Schedules   int `json:"schedules"`
	Grants      int `json:"grants"`
	Tokens      int `json:"tokens"`
	// LostJobFiles counts the lists of jobs and of their failures that are not there.
	LostJobFiles int `json:"lost_job_files"`
}

// newCluster is an open data directory, and the draft of its next state. The old state is
// not touched before commit.
type newCluster struct {
	Offline

	raft  *consensus.Stopped
	files *jobfiles.Store
	draft *fsm.Store

	asOf        time.Time // as in Salvage, like the next
	unconfirmed int
}

// withDraft opens the directory for work, with an empty draft.
func (o Offline) withDraft(work func(*newCluster) error) (err error) {
	r := &newCluster{Offline: o, files: jobfiles.Alone(jobfiles.Dir(filepath.Join(o.DataDir, jobFilesDir)))}
	if r.raft, err = consensus.OpenStopped(o.DataDir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.raft.Close()) }()
	draft := filepath.Join(o.DataDir, draftFile)
	if err := os.RemoveAll(draft); err != nil {
		return err
	}
	if r.draft, err = fsm.Open(draft, nil); err != nil {
		return err
	}
	return errors.Join(work(r), r.draft.Close(), os.RemoveAll(draft))
}

// readStoredState gives read what the directory's own state machine holds.
func (r *newCluster) readStoredState(read func(*fsm.State, []fsm.Table, iter.Seq[fsm.Table]) error) error {
	store, err := fsm.Open(filepath.Join(r.DataDir, stateFile), nil)
	if err != nil {
		return err
	}
	return errors.Join(store.ExportInParts(read), store.Close())
}

// describe tells of the draft.
func (r *newCluster) describe(ctx context.Context) Salvage {
	st := r.draft.State()
	s := Salvage{
		ClusterID: st.ClusterID, Index: st.Index, AsOf: r.asOf, Unconfirmed: r.unconfirmed, Masters: slices.Sorted(maps.Keys(st.Masters)),
		UnderStores: len(st.Mounts), Workers: len(st.Workers), Rules: len(st.Rules.List),
		Jobs: len(st.Jobs), Schedules: len(st.Schedules), Tokens: len(st.Access.Tokens),
	}
	for _, g := range st.Access.Grantees {
		s.Grants += len(g.Grants)
	}
	for name := range r.files.Needed(st) {
		if _, err := r.files.Get(ctx, name); err != nil {
			s.LostJobFiles++
		}
	}
	return s
}

// generation is that of the new group. Nothing counts faster than microseconds do, so it is
// above every number that an earlier group has reached.
func (r *newCluster) generation() uint64 { return uint64(max(r.Now.UnixMicro(), 0)) }

// check refuses to go on with a wrong clock, or while the old group works: its masters
// would end when they meet the new one.
func (r *newCluster) check(ctx context.Context) error {
	st := r.draft.State()
	if r.generation() <= max(st.Index, st.Term) || r.Now.Add(clockSlack).Before(r.asOf) {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("this host's clock says %s, which is before the state was written", r.Now.UTC().Format(time.RFC3339))).
			WithHint("set the clock")
	}
	var addresses []string
	if len(r.Config.Voters) > 0 {
		addresses = slices.Clone(r.Masters)
	}
	for _, m := range st.Masters {
		addresses = append(addresses, m.GRPC)
	}
	conns := group.NewPeers(r.Security)
	replies := conns.Survey(ctx, addresses)
	if err := errors.Join(conns.Close(), ctx.Err()); err != nil {
		return err
	}
	for _, says := range replies {
		if says.GetLeads() && cmp.Or(says.GetClusterId(), st.ClusterID) == st.ClusterID {
			return errs.E(errs.Exists, "", "", fmt.Errorf("the cluster has a leader, %s at %s", says.GetId(), says.GetAddress())).
				WithHint("`millrace masters add` brings a master into its group; to replace the group, stop all its masters first")
		}
	}
	return nil
}

// commit makes the draft the state of a group of this master alone.
func (r *newCluster) commit(command string) error {
	if err := r.draft.Refound(r.generation(), r.Version); err != nil {
		return err
	}
	st := r.draft.State()
	return r.raft.ForceNewCluster(consensus.NewCluster{
		ID: r.Config.ID, Address: r.Raft, Generation: r.generation(), Command: command, FSM: r.draft, Index: st.Index, Term: st.Term,
		Install: func() error {
			if err := os.RemoveAll(filepath.Join(r.DataDir, damage.JournalFile)); err != nil {
				return err
			}
			return os.Rename(filepath.Join(r.DataDir, draftFile), filepath.Join(r.DataDir, stateFile))
		},
	})
}
