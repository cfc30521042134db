package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/testing/protocmp"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/builds"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/feature"
	"millrace/internal/must"
)

func wantText(t *testing.T, err error, kind errs.Kind, parts ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("got %v, want kind %v", err, kind)
		return
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not say %q", err, part)
		}
	}
}

// TestFeatureWaitsForMasters: a feature is used when every master of the group has
// announced it, and from then on no master joins that lacks it.
func TestFeatureWaitsForMasters(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	number, l := g.leader()
	other := (number + 1) % 3
	name := []string{"m0", "m1", "m2"}[other]
	g.awaitState(name, masterFollower)
	g.stop(other)
	refused := func(what, ttl string, want errs.Kind, parts ...string) {
		t.Helper()
		if _, err := l.set(t, "/m", "", map[string]string{"ttl": ttl}); err == nil {
			t.Errorf("%s: it was used", what)
		} else {
			wantText(t, err, want, parts...)
		}
	}
	used := func(what, ttl string) {
		t.Helper()
		must.Eventually(t, what, func() bool {
			number, l = g.leader() // it may be another by now
			_, err := l.set(t, "/m", "", map[string]string{"ttl": ttl})
			return err == nil
		})
	}
	l.mount(t, "/m", "mem://a", nil)
	l.clock.advance(members.SilentAfter)
	l.m.builds.SetMasters(nil)
	refused("a master is silent, and not remembered", "5s", errs.Unsupported, feature.SetUFS, "nothing is heard of master "+name, "start "+name, "masters remove "+name)
	l.m.announcements.Put(&api.AnnounceRequest{Id: name, Grpc: "h:1", Raft: "h:2"})
	refused("a master is older", "5s", errs.Unsupported, "master "+name+" runs an earlier version", "upgrade")
	l.m.announcements.Put(&api.AnnounceRequest{Id: name, Grpc: "h:1", Raft: "h:2", Build: &api.Build{Version: "v0.9"}})
	refused("a master lacks it", "5s", errs.Unsupported, "master "+name+" runs version v0.9")
	refused("a mistake", "soon", errs.Invalid, "ttl")
	if st := l.m.store.State(); len(st.Features) != 0 || len(st.Mounts[0].Options) != 0 {
		t.Errorf("a refused change left features %v and options %v", st.Features, st.Mounts[0].Options)
	}

	l.m.announcements.Forget(name) // what was made up above
	g.start(other)
	g.awaitState(name, masterFollower)
	used("it is used when all know it", "5s")
	want := []fsm.UsedFeature{{Name: feature.SetUFS, Version: "test"}}
	for _, c := range g.up {
		must.Eventually(t, "every master knows what was used", func() bool { return cmp.Equal(want, c.m.store.State().Features) })
	}
	g.stop((number + 1) % 3)
	used("it is used while a master is away, as it was before", "6s")

	groups := api.NewGroupServiceClient(l.conn)
	l.m.announcements.Put(&api.AnnounceRequest{Id: "m9", Grpc: "h:1", Raft: "h:2"})
	_, err := groups.AddMaster(t.Context(), &api.AddMasterRequest{Id: "m9"})
	wantText(t, err, errs.Unsupported, "add master m9", "an earlier version", feature.SetUFS, "upgrade it")
}

// TestFeatureOfWorkers: a worker that lacks a feature which all must know keeps it
// from being used, and is not let in after that.
func TestFeatureOfWorkers(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), nil, testConfig())
	f, _ := feature.Find(feature.SetUFS)
	f.Workers = true
	beat := func(id string, b *api.Build) error {
		t.Helper()
		r := registration(id, 1000, 800)
		r.Build = b
		if _, err := c.registry.Register(t.Context(), r); err != nil {
			return err
		}
		_, err := c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{
			WorkerId: id, StartEpoch: 1, Addresses: &api.WorkerAddresses{Grpc: id + ":1", Data: id + ":2"}, Build: b,
		})
		return err
	}
	knows := &api.Build{Version: "v2", Features: feature.Names()}
	if err := errors.Join(beat("new", knows), beat("old", nil), beat("gone", nil), beat("away", knows)); err != nil {
		t.Fatal(err)
	}
	c.clock.advance(testConfig().SuspectAfter.Std())
	if err := errors.Join(beat("new", knows), beat("old", nil)); err != nil {
		t.Fatal(err)
	}
	w, err := c.m.features.Blockers(f)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([][]string{{"worker old runs an earlier version"}, {"worker gone (which last ran an earlier version)"}, {"worker away"}}, [][]string{w.Lack, w.Silent, w.Away}); d != "" {
		t.Errorf("who keeps it from being used: (-want +got)\n%s", d)
	}

	_, err = c.m.raft.Apply(t.Context(), fsm.Command{UseFeature: &fsm.UsedFeature{Name: f.Name, Version: "v2", Workers: true}})
	if err != nil {
		t.Fatal(err)
	}
	wantText(t, beat("old", nil), errs.Unsupported, "worker old", "an earlier version", "lacks the feature "+f.Name, "upgrade it")
	_, err = c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{WorkerId: "old", StartEpoch: 1})
	wantText(t, err, errs.Unsupported, "worker old", "upgrade it")
	if err := beat("new", knows); err != nil {
		t.Errorf("a worker that knows it: %v", err)
	}
	c.clock.advance(testConfig().SuspectAfter.Std())
	if s := c.workerState(t, "old"); s != members.Suspect {
		t.Errorf("a worker that is refused is %s", s)
	}
}

// TestStatusTellsVersions: every master tells who runs what, and what was used.
func TestStatusTellsVersions(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	for _, c := range g.up {
		_, err := c.status.ReportClient(t.Context(), &api.ReportClientRequest{ClientId: "c", Build: &api.Build{Version: "v1"}})
		if err != nil {
			t.Fatal(err)
		}
		want := []*api.BuildCount{{Version: "test", Masters: 3}, {Version: "v1", Clients: 1}}
		var got *api.StatusReply
		must.Eventually(t, "a master knows what the others run", func() bool {
			got, err = c.status.Status(t.Context(), &api.StatusRequest{})
			return err == nil && cmp.Equal(want, got.GetBuilds(), protocmp.Transform())
		})
		for _, m := range got.GetMasters() {
			if m.GetVersion() != "test" {
				t.Errorf("%v", m)
			}
		}
	}
	wantKind(t, "a version without end", l.m.members.ReportClient("", &api.ReportClientRequest{
		ClientId: "c", Build: &api.Build{Version: strings.Repeat("v", convert.MaxIDLength+1)},
	}), errs.Invalid)
}

// TestOptionOfAFeature: an under-store that is bound with an option which came with
// a feature uses it.
func TestOptionOfAFeature(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(nil)}, testConfig())
	c.m.mounts.FeatureOf = func(key string) string {
		return map[string]string{"color": feature.SetUFS}[key]
	}
	c.mount(t, "/m", "mem://a", map[string]string{"ttl": "5s"})
	if f := c.m.store.State().Features; len(f) != 0 {
		t.Errorf("an option of the first release used %v", f)
	}
	c.mount(t, "/n", "mem://a", map[string]string{"color": "red"})
	if !c.m.store.State().Uses(feature.SetUFS) {
		t.Error("the feature was not used")
	}
}

// TestFeatureIsRecordedOnce: callers that come together do not each wait for an entry of their own.
func TestFeatureIsRecordedOnce(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 1)
	g.startAll(1)
	_, l := g.leader()
	must.OK(t, l.m.features.Use(t.Context(), feature.Rules)) // the leader is ready
	const callers = 64
	before, start := l.m.store.State().Index, make(chan struct{})
	var all errgroup.Group
	for range callers {
		all.Go(func() error {
			<-start
			return l.m.features.Use(t.Context(), feature.Locks)
		})
	}
	close(start)
	must.OK(t, all.Wait())
	if entries := l.m.store.State().Index - before; entries != 1 {
		t.Errorf("%d callers have made %d entries", callers, entries)
	}
}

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
		must.Eventually(t, "a master knows what all members run", func() bool {
			c.clock.advance(time.Second)
			return beat(c, &api.Build{Version: "test", Features: feature.Names()}) == nil && c.m.builds.Worker("w") != nil && len(c.m.builds.Masters()) == 3
		})
	}
	away, _ := g.leader()
	name := fmt.Sprint("m", away)
	g.stop(away)
	if saved := builds.OpenLast(g.deps[away].DataDir, slog.New(slog.DiscardHandler)); len(saved.Masters()) != 3 || saved.Worker("w") == nil {
		t.Errorf("after a restart a master knows %+v", saved.Known)
	}
	var l *cluster
	must.Eventually(t, "the feature is used", func() bool {
		_, l = g.leader()
		l.clock.advance(max(members.SilentAfter, g.cfg.SuspectAfter.Std()))
		return l.m.features.Use(t.Context(), feature.Rules) == nil
	})
	wantText(t, l.m.features.UseIfKnown(t.Context(), feature.DirTimes), errs.Unsupported, "nothing is heard of", "master "+name)

	// A leader that was just elected waits for what members run now.
	l.m.announcements.BeginTerm(l.clock.Now().Add(time.Hour))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	wantKind(t, "a call that does not wait", l.m.features.Check(ended, feature.SetUFS), errs.Canceled)

	// Both come back as an older build, and leave again.
	wantText(t, beat(l, nil), errs.Unsupported, "lacks the feature "+feature.Rules, "upgrade it")
	f, _ := feature.Find(feature.Writes)
	want := []string{"master " + name + " (which last ran an earlier version)", "worker w (which last ran an earlier version)"}
	must.Eventually(t, "they keep further features from being used", func() bool {
		_, l = g.leader()
		d := g.deps[away]
		_, err := api.NewGroupServiceClient(l.conn).Announce(t.Context(), &api.AnnounceRequest{Id: name, Grpc: d.GRPC.Addr().String(), Raft: d.Raft.Addr().String()})
		if err != nil || beat(l, nil) == nil {
			return false
		}
		l.clock.advance(max(members.SilentAfter, g.cfg.SuspectAfter.Std()))
		w, err := l.m.features.Blockers(f)
		return err == nil && slices.Equal(w.Silent, want)
	})
}
