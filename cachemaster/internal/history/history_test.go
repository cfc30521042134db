package history

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/must"
)

type master struct {
	state   fsm.State
	follows bool
	since   uint64 // its generation
}

func (m *master) State() *fsm.State              { return &m.state }
func (m *master) Leading() bool                  { return !m.follows }
func (*master) BeginEpoch(context.Context) error { return nil }

func (m *master) ConfirmLead(context.Context) error {
	if m.follows {
		return errs.NotLeader
	}
	return nil
}

func newGuard() (*Guard, *master) {
	m := &master{state: fsm.State{ClusterID: "c", Index: 10, History: fsm.History{Epochs: []fsm.Epoch{{ID: 7, First: 5}}}}}
	m.state.Workers = map[string]fsm.Worker{"w1": {}, "w2": {}}
	return New(Deps{Raft: m, Generation: func() uint64 { return m.since }, Now: time.Now, Log: slog.New(slog.DiscardHandler)}), m
}

func beat(worker, cluster string, index uint64) *api.HeartbeatRequest {
	return &api.HeartbeatRequest{WorkerId: worker, Seen: &api.HistoryMark{ClusterId: cluster, Epoch: 7, Index: index}}
}

func TestOneWorkerVetoesWhileItIsHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard()
		if !g.Hear(beat("w1", "c", 10)) || !g.Hear(beat("w2", "another cluster", 99)) || g.Veto(t.Context()) != nil {
			t.Fatal("a mark that proves nothing counts")
		}
		ahead := beat("w3", "c", 11)
		if g.Hear(ahead) || !errors.Is(g.Check(t.Context(), ahead.GetSeen()), errs.Stale) {
			t.Fatal("a later mark is accepted")
		}
		if err := g.Veto(t.Context()); !errors.Is(err, errs.Unavailable) || !strings.Contains(err.Error(), "worker w3") {
			t.Fatalf("the veto is %v", err)
		}
		began := time.Now()
		must.OK(t, errors.Join(g.Await(t.Context()), g.Veto(t.Context())))
		if took := time.Since(began); took < forgetAfter {
			t.Errorf("the worker is forgotten after %v", took)
		}
	})
}

// A rollback restores a backup with an earlier release, and leaves the workers' marks where they are.
func TestMarksFromBeforeARestore(t *testing.T) {
	g, m := newGuard()
	m.state.History, m.state.Index, m.since = fsm.History{}, 1010, 1000
	if !g.Hear(beat("w1", "c", 999)) || g.Hear(beat("w1", "c", 1001)) {
		t.Error("the restore is not where marks begin to count")
	}
}

func TestAFollowerOnlyLags(t *testing.T) {
	g, m := newGuard()
	m.follows = true
	ahead := beat("w", "c", 11)
	if g.Hear(ahead) || errors.Is(g.Check(t.Context(), ahead.GetSeen()), errs.Stale) || g.Mark() != nil {
		t.Fatal("a follower judges")
	}
	if m.state.Index, m.follows = 12, false; g.Evidence() != "" {
		t.Errorf("as the leader: %q", g.Evidence())
	}
}

func TestMarksNeedTheOtherWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard()
		if g.Hear(beat("w1", "c", 6)); g.Mark() != nil {
			t.Error("the first worker gets a mark at once")
		}
		time.Sleep(grace)
		if g.Hear(beat("w1", "c", 6)); g.Mark().GetIndex() != 10 {
			t.Errorf("without the second worker the mark stays %v", g.Mark())
		}
		if g.Hear(beat("w2", "c", 11)); g.Mark() != nil {
			t.Error("an old image gives out marks")
		}
	})
}

func TestAMasterThatHasHeardNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard()
		began := time.Now()
		must.OK(t, errors.Join(g.Veto(t.Context()), g.Veto(t.Context())))
		if took := time.Since(began); took < grace || took > grace+poll {
			t.Errorf("it serves after %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if g.Await(ctx) == nil {
			t.Error("it acts on under-stores")
		}
	})
}
