package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// seeingWorker looks at under-stores and tells its figures.
type seeingWorker struct {
	*fakeWorker

	mu      sync.Mutex
	samples []*api.MountSample
	finds   []*api.UFSTrouble
	served  int64
}

func newSeeingWorker(t testing.TB, id string) *seeingWorker {
	t.Helper()
	w := &seeingWorker{fakeWorker: &fakeWorker{id: id}}
	w.serveAs(t, listen(t), w)
	return w
}

func (w *seeingWorker) CheckMounts(_ context.Context, r *api.CheckMountsRequest) (*api.CheckMountsReply, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples = r.GetMounts()
	return &api.CheckMountsReply{Troubles: w.finds}, nil
}

func (w *seeingWorker) Figures(context.Context, *api.FiguresRequest) (*api.FiguresReply, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return &api.FiguresReply{Tiers: []*api.Tier{{CapacityBytes: 1000}}, Counters: &api.Counters{BytesServed: w.served}}, nil
}

// told writes troubles as "PATH ROLE MEMBER: REASON".
func told(list []*api.UFSTrouble) (lines []string) {
	for _, t := range list {
		role := "master"
		if t.GetWorker() {
			role = "worker"
		}
		lines = append(lines, fmt.Sprintf("%s %s %s: %s", t.GetMount(), role, t.GetMember(), t.GetReason()))
	}
	return lines
}

// TestStatusNamesTroubles: the status names an under-store that does not serve the
// master or a worker, for as long as that takes.
func TestStatusNamesTroubles(t *testing.T) {
	t.Parallel()
	store := memufs.New(map[string]string{"f": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": store}, testConfig())
	mount := c.mount(t, "/a", "mem://a", nil)
	c.join(t, &fakeWorker{id: "w1", address: "127.0.0.1:1", silent: true})
	status := func() []string {
		s, err := c.status.Status(t.Context(), &api.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return told(s.GetUfsTroubles())
	}
	if got := status(); len(got) > 0 {
		t.Errorf("when all is well: %v", got)
	}
	store.Fail(errs.E(errs.Unavailable, "list", "mem://a", errors.New("connection refused")))
	if _, err := c.stat(t, "/a/f"); err == nil {
		t.Fatal("a look at what is down succeeded")
	}
	_, err := c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{
		WorkerId: "w1", StartEpoch: 1, Addresses: &api.WorkerAddresses{Grpc: "127.0.0.1:1", Data: "127.0.0.1:2"},
		UfsTroubles: []*api.UFSTrouble{
			{MountId: mount.GetId(), Reason: "the key is unknown", SinceMs: 1}, {MountId: mount.GetId() + 1, Reason: "long gone"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"/a master " + c.m.raft.ID() + ": list mem://a: connection refused", "/a worker w1: the key is unknown"}
	must.Eventually(t, "the status names both", func() bool { return cmp.Equal(status(), want) })
	store.Fail(nil)
	must.Eventually(t, "the master is served again", func() bool { return !slices.Contains(status(), want[0]) })
}

// TestFollowersNameTheLeadersTroubles: whoever answers a status knows them.
func TestFollowersNameTheLeadersTroubles(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, l := g.leader()
	l.mount(t, "/a", "mem://a", nil)
	g.stores["a"].Fail(errs.E(errs.Unavailable, "", "", errors.New("connection refused")))
	_, _ = l.stat(t, "/a/f") // which fails
	for i, c := range g.up {
		must.Eventually(t, fmt.Sprintf("master %d names it, and %d leads", i, n), func() bool {
			s, err := c.status.Status(t.Context(), &api.StatusRequest{})
			return err == nil && cmp.Equal(told(s.GetUfsTroubles()), []string{"/a master " + l.m.raft.ID() + ": connection refused"})
		})
	}
}

// TestCheckUFS: the master and each worker look at once, the workers for a file that
// the master sees.
func TestCheckUFS(t *testing.T) {
	t.Parallel()
	a, b := memufs.New(map[string]string{"dir/f": "123"}), memufs.New(nil)
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": a, "b": b}, testConfig())
	at, _ := c.mount(t, "/a", "mem://a", nil), c.mount(t, "/b", "mem://b", nil)
	b.Fail(errs.E(errs.Permission, "", "", errors.New("the key is unknown")))
	w := newSeeingWorker(t, "w1")
	w.finds = []*api.UFSTrouble{{MountId: at.GetId(), Reason: "no such directory"}}
	c.join(t, w.fakeWorker)
	c.join(t, newSeeingWorker(t, "w2").fakeWorker)
	check := func(r *api.CheckUFSRequest, want ...string) {
		t.Helper()
		reply, err := c.status.CheckUFS(t.Context(), r)
		if diff := cmp.Diff(want, told(reply.GetTroubles())); err != nil || diff != "" {
			t.Errorf("%v: %v %s", r, err, diff)
		}
	}
	ofMaster, ofWorker := "/b master "+c.m.raft.ID()+": the key is unknown", "/a worker w1: no such directory"
	check(&api.CheckUFSRequest{}, ofMaster)
	check(&api.CheckUFSRequest{Workers: true}, ofWorker, ofMaster)
	check(&api.CheckUFSRequest{Workers: true, Mount: []byte("/a")}, ofWorker)
	if len(w.samples) != 1 || string(w.samples[0].GetPath()) != "dir/f" || w.samples[0].GetLength() != 3 || string(w.samples[0].GetTag()) != "123" {
		t.Errorf("the worker was to look for %v", w.samples)
	}
}

// TestStatusIsOfNow: what a worker did a moment ago is in the status, though its
// last heartbeat did not have it.
func TestStatusIsOfNow(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), nil, testConfig())
	w := newSeeingWorker(t, "w1")
	w.silent = true
	c.join(t, w.fakeWorker)
	for _, served := range []int64{1, 22} {
		w.mu.Lock()
		w.served = served
		w.mu.Unlock()
		s, err := c.status.Status(t.Context(), &api.StatusRequest{})
		if err != nil || s.GetCounters().GetBytesServed() != served || len(s.GetWorkers()[0].GetTiers()) != 1 {
			t.Errorf("served %d: %v, %v", served, s, err)
		}
	}
}

// TestAddUFSNamesTheEndpoint: an under-store that does not answer is named, as one
// that another master could not reach either.
func TestAddUFSNamesTheEndpoint(t *testing.T) {
	t.Parallel()
	down, silent := memufs.New(nil), memufs.New(nil)
	down.Fail(errs.E(errs.Unavailable, "", "", errors.New("endpoint http://h:1: connection refused")))
	silent.WaitFor(make(chan struct{}))
	cfg := testConfig()
	cfg.ProbeTimeout = 50_000_000
	c := start(t, t.TempDir(), map[string]*memufs.Store{"down": down, "silent": silent}, cfg)
	for uri, want := range map[string]string{"mem://down": "connection refused", "mem://silent": "no answer from mem://silent within 50ms"} {
		began := time.Now()
		_, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte("/x"), Uri: uri})
		if !isOutside(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("add %s: %v after %v, want %q of what is outside", uri, err, time.Since(began), want)
		}
	}
}
