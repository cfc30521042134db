package cachemaster

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/feature"
)

// TestFeatureWithMembersAway: the last announcements of the former leader and of a worker
// count, and are saved for a restart.
func TestFeatureWithMembersAway(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	g.change("a worker registers", func(api.GroupServiceClient) error {
		_, l := g.leader()
		_, err := l.registry.Register(t.Context(), registration("w", 1000, 800))
		return err
	})
	beat := func(c *cluster, b *api.Build) error {
		_, err := c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{WorkerId: "w", StartEpoch: 1, Build: b})
		return err
	}
	for _, c := range g.up {
		eventually(t, "a master knows what all members run", func() bool {
			c.clock.advance(announceInterval)
			return beat(c, c.m.build()) == nil && c.m.lastBuilds.worker("w") != nil && len(c.m.lastBuilds.masters()) == 3
		})
	}
	away, _ := g.leader()
	name := fmt.Sprint("m", away)
	g.stop(away)
	if saved := openLastBuilds(g.deps[away].DataDir, slog.New(slog.DiscardHandler)); len(saved.masters()) != 3 || saved.worker("w") == nil {
		t.Errorf("after a restart a master knows %+v", saved.known)
	}
	var l *cluster
	eventually(t, "the feature is used", func() bool {
		_, l = g.leader()
		l.clock.advance(max(silentAfter, g.cfg.SuspectAfter.Std()))
		return l.m.useFeatures(t.Context(), feature.Rules) == nil
	})
	wantText(t, l.m.useIfKnown(t.Context(), feature.DirTimes), errs.Unsupported, "nothing is heard of", "master "+name)

	// A leader that was just elected waits for what members run now.
	l.m.announced.mu.Lock()
	l.m.announced.since = l.clock.Now().Add(time.Hour)
	l.m.announced.mu.Unlock()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	wantKind(t, "a call that does not wait", l.m.mayUse(ended, feature.SetUFS), errs.Canceled)

	// Both come back as an older build, and leave again.
	wantText(t, beat(l, nil), errs.Unsupported, "lacks the feature "+feature.Rules, "upgrade it")
	f, _ := feature.Find(feature.Writes)
	want := []string{"master " + name + " (which last ran an earlier version)", "worker w (which last ran an earlier version)"}
	eventually(t, "they keep further features from being used", func() bool {
		_, l = g.leader()
		d := g.deps[away]
		_, err := api.NewGroupServiceClient(l.conn).Announce(t.Context(), &api.AnnounceRequest{Id: name, Grpc: d.GRPC.Addr().String(), Raft: d.Raft.Addr().String()})
		if err != nil || beat(l, nil) == nil {
			return false
		}
		l.clock.advance(max(silentAfter, g.cfg.SuspectAfter.Std()))
		w, err := l.m.without(f)
		return err == nil && slices.Equal(w.silent, want)
	})
}

// TestLastBuildsForgets: what may be out of date is not relied on.
func TestLastBuildsForgets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, buildsFile), []byte(`{"masters":{"m":{"version":"v1"}},"workers":7}`), 0o600); err != nil {
		t.Fatal(err)
	}
	l := openLastBuilds(dir, slog.New(slog.DiscardHandler))
	if l.master("m") != nil {
		t.Error("a damaged file is believed")
	}
	l.putMaster("m", &api.Build{Version: "v1"})
	l.setMasters(nil)
	if l.master("m") != nil {
		t.Error("a master is remembered under an older leader")
	}
	l.putWorker("stays", nil)
	l.putWorker("goes", nil)
	l.dropRemoved(&fsm.State{Workers: map[string]fsm.Worker{"stays": {}, "goes": {}}}, &fsm.State{Workers: map[string]fsm.Worker{"stays": {}}})
	if l.worker("stays") == nil || l.worker("goes") != nil {
		t.Errorf("after a worker was forgotten: %+v", l.known)
	}
}
