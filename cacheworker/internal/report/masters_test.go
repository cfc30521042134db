package report

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/must"
)

// TestFurtherMasters: a master that joined the group hears of the worker and of
// its blocks, though the worker was not configured with it.
func TestFurtherMasters(t *testing.T) {
	known, further := reporttest.NewMaster(), reporttest.NewMaster()
	known.ID, further.ID = "m1", "m2"
	known.Mounts, further.Mounts = &api.Mounts{Version: 2}, &api.Mounts{Version: 2}
	addr := reporttest.Serve(t, known)
	group := []*api.MasterAddress{{Id: "m1", Grpc: "the same by another name:1"}, {Id: "m2", Grpc: reporttest.Serve(t, further)}}
	further.Group = group
	r := newRig(t, t.TempDir(), addr)
	r.cache(3)
	known.Set(func() { known.Group = group })
	want := r.told()
	for _, m := range []*reporttest.Master{known, further} {
		must.Eventually(t, "the block map", func() bool { return maps.Equal(want, m.BlockMap()) })
	}
	if n := len(r.masters.links()); n != 2 {
		t.Errorf("reporting to %d masters, want 2", n)
	}
	r.stop()
	if !known.Leaves() || !further.Leaves() {
		t.Error("a master was not told that the worker leaves")
	}
}

// TestFurtherMastersAreKept: a worker that starts when the masters that it was
// configured with have left finds those that it learned of.
func TestFurtherMastersAreKept(t *testing.T) {
	known, further := reporttest.NewMaster(), reporttest.NewMaster()
	known.ID, further.ID = "m1", "m2"
	known.Mounts, further.Mounts = &api.Mounts{Version: 2}, &api.Mounts{Version: 2}
	known.Group = []*api.MasterAddress{{Id: "m1", Grpc: reporttest.Serve(t, known)}, {Id: "m2", Grpc: reporttest.Serve(t, further)}}
	configured := known.Group[0].GetGrpc()
	r := newRig(t, t.TempDir(), configured)
	must.Eventually(t, "contact", func() bool { return further.Count(&further.Beats) > 0 })
	known.Set(func() { known.Down = true })
	r.stop()
	before := further.Count(&further.Beats)
	r = newRig(t, r.dir, configured)
	must.Eventually(t, "contact after a restart", func() bool { return further.Count(&further.Beats) > before })
	if n := len(r.masters.links()); n != 2 {
		t.Errorf("%d masters, want 2", n)
	}
}

// TestMastersThatLeftAreForgotten: one that was learned of counts no more when
// it has left, so that a majority of the others is one.
func TestMastersThatLeftAreForgotten(t *testing.T) {
	known, gone := reporttest.NewMaster(), reporttest.NewMaster()
	known.ID, gone.ID = "m1", "m2"
	known.Mounts, gone.Mounts = &api.Mounts{Version: 2}, &api.Mounts{Version: 2}
	known.Group = []*api.MasterAddress{{Id: "m1", Grpc: reporttest.Serve(t, known)}, {Id: "m2", Grpc: reporttest.Serve(t, gone)}}
	r := newRig(t, t.TempDir(), known.Group[0].GetGrpc())
	must.Eventually(t, "contact", func() bool { return gone.Count(&gone.Beats) > 0 })
	gone.Set(func() { gone.Down = true })
	known.Set(func() { known.Group = known.Group[:1] })
	r.stop()
	r = newRig(t, r.dir, known.Group[0].GetGrpc())
	must.Eventually(t, "one master", func() bool { return len(r.masters.links()) == 1 })
	if err := r.masters.Refresh(t.Context(), func() bool { return false }); err != nil {
		t.Error(err)
	}
}

// TestOneMasterByTwoAddresses is reported to once, so that its reports have one
// order.
func TestOneMasterByTwoAddresses(t *testing.T) {
	m := reporttest.NewMaster()
	m.ID, m.Mounts = "m1", &api.Mounts{Version: 2}
	r := newRig(t, t.TempDir(), reporttest.Serve(t, m), reporttest.Serve(t, m))
	must.Eventually(t, "one of them", func() bool { return len(r.masters.links()) == 1 })
	r.cache(1) // if the other link made the first full report, only a change makes this one's due
	must.Eventually(t, "its full report", func() bool { return r.masters.links()[0].reporter.changes.fulls() > 0 })
	before := m.Count(&m.Fulls)
	r.cache(5)
	must.Eventually(t, "the block map", func() bool { return maps.Equal(r.told(), m.BlockMap()) })
	if n := m.Count(&m.Fulls); n != before {
		t.Errorf("%d full reports, want no further one", n)
	}
	if m.Leaves() {
		t.Error("the master was told that the worker leaves")
	}
}

// TestMasterMoves: a master that is at another address, while the one that the
// worker knows does not answer, is reported to there; and again at the first
// one, should it come back.
func TestMasterMoves(t *testing.T) {
	other, here, there := reporttest.NewMaster(), reporttest.NewMaster(), reporttest.NewMaster()
	other.ID, here.ID, there.ID = "m1", "m2", "m2"
	addr := reporttest.Serve(t, there)
	r := newRig(t, t.TempDir(), reporttest.Serve(t, other), reporttest.Serve(t, here))
	must.Eventually(t, "contact", func() bool { return here.Count(&here.Beats) > 0 && other.Count(&other.Beats) > 0 })
	here.Set(func() { here.Down = true })
	other.Set(func() { other.Group = []*api.MasterAddress{{Id: "m1", Grpc: "x:1"}, {Id: "m2", Grpc: addr}} })
	must.Eventually(t, "contact at the new address", func() bool { return there.Count(&there.Beats) > 0 })
	here.Set(func() { here.Down = false })
	must.Eventually(t, "one link to each master", func() bool { return len(r.masters.links()) == 2 })
	before := here.Count(&here.Beats)
	must.Eventually(t, "contact at the first address", func() bool { return here.Count(&here.Beats) > before })
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig reports on a fake worker to masters on loopback ports.
type rig struct {
	*fakeWorker

	masters *Masters
	dir     string
	stop    func() // idempotent
}

func newRig(t *testing.T, dir string, addresses ...string) *rig {
	t.Helper()
	w := &fakeWorker{cached: map[block.Key]int64{}}
	m, err := New(Config{
		Addresses: addresses, DataDir: dir, Log: slog.New(slog.DiscardHandler),
		Heartbeat: 20 * time.Millisecond, Timeout: time.Minute, ReportInterval: time.Millisecond, ReportQueue: BatchSize,
	}, w)
	if err != nil {
		t.Fatal(err)
	}
	w.note = m.NoteBlock
	ctx, cancel := context.WithCancel(t.Context())
	var g sync.WaitGroup
	g.Go(func() { m.Run(ctx) })
	stop := sync.OnceFunc(func() {
		cancel()
		g.Wait()
		m.Flush(context.WithoutCancel(ctx))
		m.Close()
	})
	t.Cleanup(stop)
	return &rig{w, m, dir, stop}
}

// cache gives the worker n whole blocks.
func (r *rig) cache(n int) {
	for i := range n {
		r.put(i, wholeBytes)
	}
}
