package cachemaster

import (
	"fmt"
	"os"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
)

// copyDir copies a directory as it is on disk at this moment.
func copyDir(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

func registration(id string, capacity, smallest int64) *api.RegisterRequest {
	return &api.RegisterRequest{
		WorkerId: id, CapacityBytes: capacity, SmallestDirBytes: smallest,
		Addresses: &api.WorkerAddresses{Grpc: "127.0.0.1:1", Data: "127.0.0.1:2"},
	}
}

func (c *cluster) workerState(t *testing.T, id string) string {
	t.Helper()
	for _, w := range c.m.members.Workers() {
		if w.GetId() == id {
			return w.GetState()
		}
	}
	return ""
}

func TestMembership(t *testing.T) {
	t.Parallel()
	cfg := testConfig() // its clock also runs by itself, which must not be what makes a worker silent
	cfg.SuspectAfter, cfg.LostAfter = size.Duration(time.Minute), size.Duration(3*time.Minute)
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(nil)}, cfg)
	ctx := t.Context()
	watch, err := c.status.Watch(ctx, &api.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	// watched follows the stream until the membership is as wanted.
	watched := func(what string, ok func(*api.Membership) bool) {
		t.Helper()
		for {
			m, err := watch.Recv()
			if err != nil {
				t.Fatalf("watch until %s: %v", what, err)
			}
			if ok(m) {
				return
			}
		}
	}
	watched("it is empty", func(m *api.Membership) bool { return m.GetClusterId() != "" && len(m.GetWorkers()) == 0 })

	hb := &api.HeartbeatRequest{WorkerId: "w1", StartEpoch: 5, Counters: &api.Counters{PageHits: 3, UfsRequests: map[string]int64{"get": 2}}}
	r, err := c.registry.Heartbeat(ctx, hb)
	if err != nil || r.GetRegistered() {
		t.Errorf("heartbeat of a stranger = %v, %v", r, err)
	}
	reg, err := c.registry.Register(ctx, registration("w1", 1000, 800))
	if err != nil {
		t.Fatal(err)
	}
	if p := reg.GetPlacement(); p.GetEpoch() != 1 || p.GetWholeFileLimit() != 100 || len(p.GetWorkers()) != 1 || p.GetWorkers()[0].GetWeight() != 1000 {
		t.Errorf("placement = %v", p)
	}
	index := c.m.store.State().Index
	if _, err := c.registry.Register(ctx, registration("w1", 1000, 800)); err != nil || c.m.store.State().Index != index {
		t.Errorf("the same registration again: %v, index %d, was %d", err, c.m.store.State().Index, index)
	}
	reg2, err := c.registry.Register(ctx, registration("w2", 2000, 400))
	if err != nil || reg2.GetPlacement().GetEpoch() != 2 || reg2.GetPlacement().GetWholeFileLimit() != 50 {
		t.Errorf("placement of two = %v, %v", reg2.GetPlacement(), err)
	}
	other := registration("w3", 1, 1)
	other.ClusterId = "01ANOTHERCLUSTER"
	_, err = c.registry.Register(ctx, other)
	wantKind(t, "a worker of another cluster", err, errs.Invalid)

	if s := c.workerState(t, "w1"); s != members.Suspect {
		t.Errorf("before its first heartbeat w1 is %s", s)
	}
	c.mount(t, "/", "mem://a", nil)
	if r, err = c.registry.Heartbeat(ctx, hb); err != nil {
		t.Fatal(err)
	}
	if !r.GetRegistered() || !r.GetNeedFull() || r.GetMounts().GetVersion() != 1 || r.GetPlacement().GetEpoch() != 2 || r.GetClusterId() != reg.GetClusterId() {
		t.Errorf("first heartbeat = %v", r)
	}
	status := func() *api.StatusReply {
		t.Helper()
		s, err := c.status.Status(ctx, &api.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if status().GetServing() {
		t.Error("serving before the worker has the mount table")
	}
	hb.MountsVersion, hb.PlacementEpoch = 1, 2
	if r, err = c.registry.Heartbeat(ctx, hb); err != nil || r.GetMounts() != nil || r.GetPlacement() != nil {
		t.Errorf("second heartbeat = %v, %v", r, err)
	}
	if !status().GetServing() {
		t.Error("not serving with a live worker that has the mount table")
	}
	// Clients are not to turn to w1 only because its heartbeat came first.
	watched("both are live", func(m *api.Membership) bool {
		w := m.GetWorkers()
		return len(w) == 2 && w[0].GetState() == members.Live && w[1].GetState() == members.Live && m.GetMountsVersion() == 1
	})
	if s := c.workerState(t, "w2"); s != members.Suspect {
		t.Errorf("to the master itself, w2 is %s before its first heartbeat", s)
	}

	for _, id := range []string{"c1", "c2"} {
		if _, err := c.status.ReportClient(ctx, &api.ReportClientRequest{ClientId: id, Counters: &api.Counters{PageHits: 10, OpensCopy: 1}}); err != nil {
			t.Fatal(err)
		}
	}
	if s := status().GetCounters(); s.GetPageHits() != 23 || s.GetOpensCopy() != 2 || s.GetUfsRequests()["get"] != 2 {
		t.Errorf("counters = %v", s)
	}

	c.blocks(t, "w1", 5)
	c.clock.advance(cfg.SuspectAfter.Std())
	watched("both are suspect", func(m *api.Membership) bool {
		return m.GetWorkers()[0].GetState() == members.Suspect && m.GetWorkers()[1].GetState() == members.Suspect
	})
	if status().GetServing() {
		t.Error("serving without a live worker")
	}
	if c.m.blocks.Len() != 1 {
		t.Errorf("%d locations of a suspect worker, want 1", c.m.blocks.Len())
	}
	c.clock.advance((cfg.LostAfter - cfg.SuspectAfter).Std())
	watched("w1 is lost", func(m *api.Membership) bool { return m.GetWorkers()[0].GetState() == members.Lost })
	must.Eventually(t, "its locations are dropped", func() bool { return c.m.blocks.Len() == 0 })

	hb.StartEpoch = 6
	if r, err = c.registry.Heartbeat(ctx, hb); err != nil || !r.GetNeedFull() {
		t.Errorf("heartbeat after a restart = %v, %v", r, err)
	}
	hb.StartEpoch = 5
	_, err = c.registry.Heartbeat(ctx, hb)
	wantKind(t, "heartbeat of an older process beside a live one", err, errs.Busy)

	// A worker that says that it leaves is suspect at once, and live again as
	// soon as it is back.
	hb.StartEpoch, hb.Leaving = 6, true
	if _, err = c.registry.Heartbeat(ctx, hb); err != nil {
		t.Fatal(err)
	}
	if s := c.workerState(t, "w1"); s != members.Suspect {
		t.Errorf("a worker that leaves is %s", s)
	}
	hb.Leaving = false
	if _, err = c.registry.Heartbeat(ctx, hb); err != nil {
		t.Fatal(err)
	}
	if s := c.workerState(t, "w1"); s != members.Suspect {
		t.Errorf("after a heartbeat that its last one has overtaken, it is %s", s)
	}
	hb.StartEpoch = 7
	if _, err = c.registry.Heartbeat(ctx, hb); err != nil {
		t.Fatal(err)
	}
	if s := c.workerState(t, "w1"); s != members.Live {
		t.Errorf("a worker that is back is %s", s)
	}
}

// blocks sends a full report of one block.
func (c *cluster) blocks(t *testing.T, worker string, epoch uint64) {
	t.Helper()
	id := block.DeriveFileID(1, "p", "t", 1, block.MinBlockSize)
	r, err := c.registry.ReportBlocks(t.Context(), &api.ReportBlocksRequest{
		WorkerId: worker, StartEpoch: epoch, Sequence: 1, FullFirst: true, FullLast: true,
		Cached: []uint64{block.Key{File: id}.LocationHash() | 1},
	})
	if err != nil || r.GetNeedFull() {
		t.Fatalf("report = %v, %v", r, err)
	}
	r, err = c.registry.ReportBlocks(t.Context(), &api.ReportBlocksRequest{WorkerId: worker, StartEpoch: epoch, Sequence: 3})
	if err != nil || !r.GetNeedFull() {
		t.Errorf("report after a gap = %v, %v", r, err)
	}
}

// TestHeatOfHeartbeats: what live workers say of a block counts together, and
// who watches is told; what a silent one said, or makes no sense, does not.
func TestHeatOfHeartbeats(t *testing.T) {
	t.Parallel()
	const hotTestRate, hotValid = 1000, 30 * time.Second
	hotKey := func(i byte) block.Key { return block.Key{File: block.FileID{i, 0, 1}} }
	cfg := testConfig()
	cfg.HotRate = hotTestRate
	cfg.SuspectAfter, cfg.LostAfter, cfg.HotHold = size.Duration(time.Minute), size.Duration(time.Hour), size.Duration(time.Minute)
	c := start(t, t.TempDir(), nil, cfg)
	watch, err := c.status.Watch(t.Context(), &api.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	heat := func(k block.Key, rate int64) *api.BlockHeat {
		return &api.BlockHeat{FileId: k.File[:], Index: k.Index, Rate: rate}
	}
	beat := func(id string, hottest ...*api.BlockHeat) {
		t.Helper()
		_, err := c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{
			WorkerId: id, StartEpoch: 1, Addresses: &api.WorkerAddresses{Grpc: id + ":1", Data: id + ":2"}, Hottest: hottest,
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range 3 {
		c.joins(t, fmt.Sprintf("w%d", i))
	}
	key := block.Key{File: block.FileID{7}, Index: block.WholeFile}
	negative := heat(hotKey(2), -1<<62)
	short := heat(hotKey(3), 1<<40)
	short.FileId = short.FileId[1:]
	beat("w0", heat(key, hotTestRate), negative, short)
	beat("w1", heat(key, hotTestRate), heat(hotKey(4), 1))
	beat("unknown", heat(key, hotTestRate))
	until := func(what string, ok func([]*api.HotBlock) bool) {
		t.Helper()
		for {
			m, err := watch.Recv()
			if err != nil {
				t.Fatalf("watch until %s: %v", what, err)
			}
			if len(m.GetHot()) > 0 && m.GetHotValidMs() != hotValid.Milliseconds() {
				t.Errorf("valid for %d ms", m.GetHotValidMs())
			}
			if ok(m.GetHot()) {
				return
			}
		}
	}
	until("it is hot", func(hot []*api.HotBlock) bool {
		return len(hot) == 1 && hot[0].GetServers() == 3 && block.FileID(hot[0].GetFileId()) == key.File && hot[0].GetIndex() == key.Index
	})
	must.Eventually(t, "it cools down", func() bool {
		c.clock.advance(time.Minute) // w0 and w1 are silent
		hot, _ := c.m.members.HotBlocks()
		return len(hot) == 0
	})
	until("it is not hot any more", func(hot []*api.HotBlock) bool { return len(hot) == 0 })
}
