package cachemaster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/memufs"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcerr"
	"millrace/internal/size"
)

// The states of a master in ListMasters.
const (
	masterLeader   = "leader"
	masterFollower = "follower"
	masterSilent   = "silent"
	masterEmpty    = "empty"
	masterWaiting  = "waiting"
)

// testGroup is several masters in this process. Each keeps its addresses and its
// directory over a restart.
type testGroup struct {
	t        *testing.T
	stores   map[string]*memufs.Store
	cfg      Config
	founders int
	deps     []Deps
	up       map[int]*cluster
}

// newGroup describes a group of that many founders, and starts none.
func newGroup(t *testing.T, founders, all int) *testGroup {
	t.Helper()
	g := &testGroup{t: t, stores: map[string]*memufs.Store{"a": memufs.New(map[string]string{"f": "1"})}, cfg: testConfig(), founders: founders, up: map[int]*cluster{}}
	var masters []string
	for i := range all {
		d := Deps{UFS: memufs.Registry(g.stores), GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir()}
		masters = append(masters, d.GRPC.Addr().String())
		if i < founders {
			g.cfg.Voters = append(g.cfg.Voters, Voter{ID: fmt.Sprint("m", i), Raft: d.Raft.Addr().String()})
		}
		g.deps = append(g.deps, d)
	}
	for i := range g.deps {
		g.deps[i].Masters = masters
	}
	return g
}

// start starts a master, on its addresses if it was up before.
func (g *testGroup) start(i int) *cluster {
	g.t.Helper()
	d := &g.deps[i]
	d.GRPC, d.Raft = g.again(d.GRPC), g.again(d.Raft)
	cfg := g.cfg
	cfg.ID = fmt.Sprint("m", i)
	c := startWith(g.t, *d, cfg)
	g.up[i] = c
	return c
}

// again opens a listener again on the address that it had, if it is closed.
func (g *testGroup) again(l net.Listener) net.Listener {
	g.t.Helper()
	var lc net.ListenConfig
	if again, err := lc.Listen(g.t.Context(), "tcp", l.Addr().String()); err == nil {
		return again
	}
	return l
}

func (g *testGroup) stop(i int) {
	g.up[i].stop()
	delete(g.up, i)
	for _, l := range []net.Listener{g.deps[i].GRPC, g.deps[i].Raft} {
		if again := g.again(l); again != l { // so that no other test gets the port meanwhile
			_ = daemon.Release(g.t.Context(), again)
		}
	}
}

// wipe stops a master and takes its disk away.
func (g *testGroup) wipe(i int) {
	g.t.Helper()
	g.stop(i)
	if err := os.RemoveAll(g.deps[i].DataDir); err != nil {
		g.t.Fatal(err)
	}
	if err := os.Mkdir(g.deps[i].DataDir, 0o700); err != nil {
		g.t.Fatal(err)
	}
}

func (g *testGroup) startAll(n int) {
	g.t.Helper()
	for i := range n {
		g.start(i)
	}
}

// leader waits for the one that leads.
func (g *testGroup) leader() (number int, c *cluster) {
	g.t.Helper()
	must.Eventually(g.t, "one leads", func() bool {
		for number, c = range g.up {
			if c.master.current.Load().raft.Leading() {
				return true
			}
		}
		return false
	})
	return number, c
}

// states returns what the leader says of the masters.
func (g *testGroup) states() map[string]string {
	g.t.Helper()
	_, l := g.leader()
	reply, err := api.NewGroupServiceClient(l.conn).ListMasters(g.t.Context(), &api.ListMastersRequest{})
	states := map[string]string{}
	if err != nil {
		return states // it leads no more; the caller asks again
	}
	for _, m := range reply.GetMasters() {
		states[m.GetId()] = m.GetState()
	}
	return states
}

func (g *testGroup) awaitState(id, want string) {
	g.t.Helper()
	must.Eventually(g.t, id+" is "+want, func() bool { return g.states()[id] == want })
}

// change asks the leader, wherever it is, until it does not say no.
func (g *testGroup) change(what string, f func(api.GroupServiceClient) error) {
	g.t.Helper()
	var err error
	must.Eventually(g.t, what, func() bool {
		_, l := g.leader()
		err = f(api.NewGroupServiceClient(l.conn))
		return errs.KindOf(err) != errs.NotLeader && errs.KindOf(err) != errs.Unavailable
	})
	if err != nil {
		g.t.Fatalf("%s: %v", what, err)
	}
}

func (g *testGroup) add(id string) {
	g.t.Helper()
	g.change("add "+id, func(c api.GroupServiceClient) error {
		_, err := c.AddMaster(g.t.Context(), &api.AddMasterRequest{Id: id})
		return err
	})
}

// remove repeats what was not answered as clients do: a master that is not found
// then was removed by the attempt before.
func (g *testGroup) remove(id string) {
	g.t.Helper()
	begun := false
	g.change("remove "+id, func(c api.GroupServiceClient) error {
		_, err := c.RemoveMaster(g.t.Context(), &api.RemoveMasterRequest{Id: id})
		if begun && errs.KindOf(err) == errs.NotFound {
			return nil
		}
		begun = begun || errs.KindOf(err) == errs.Unavailable
		return err
	})
}

// TestFoundingWaitsForAll: two of three founders are not enough to begin, since
// the third might have lost its disk; later two are.
func TestFoundingWaitsForAll(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(2)
	// Each has asked the other by then, several times.
	if err := await.Sleep(t.Context(), await.SystemClock{}, time.Second); err != nil {
		t.Fatal(err)
	}
	for _, c := range g.up {
		reply, err := api.NewGroupServiceClient(c.conn).Found(t.Context(), &api.FoundRequest{Id: "m2", Disk: "x"})
		if err != nil || reply.GetFounded() || c.m.raft.Running() {
			t.Fatalf("a group was founded without its third master: %v, %v", reply, err)
		}
		if _, err := c.stat(t, "/"); errs.KindOf(err) != errs.Unavailable {
			t.Errorf("a master that has not entered the group answered %v", err)
		}
	}
	g.start(2)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	for i := range 3 {
		g.stop(i)
	}
	g.startAll(2)
	_, l = g.leader()
	if _, err := l.stat(t, "/m/f"); err != nil {
		t.Error(err)
	}
}

// TestWipedMaster: a founder that lost its disk gives no vote until it was
// removed and added again; then it has everything.
func TestWipedMaster(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	for _, id := range []string{"m0", "m1", "m2"} {
		must.Eventually(t, id+" is heard", func() bool { s := g.states()[id]; return s == masterLeader || s == masterFollower })
	}
	g.wipe(0)
	c := g.start(0)
	g.awaitState("m0", masterEmpty)
	if empty, err := c.m.node.Empty(); err != nil || c.m.raft.Running() || !empty {
		t.Fatal("a master that lost its disk takes part")
	}
	var err error
	must.Eventually(t, "the leader answers", func() bool {
		_, l = g.leader()
		_, err = api.NewGroupServiceClient(l.conn).TransferLeadership(t.Context(), &api.TransferLeadershipRequest{Id: "m0"})
		return errs.KindOf(err) != errs.NotLeader
	})
	wantKind(t, "making it lead", err, errs.Unavailable)
	g.remove("m0")
	g.awaitState("m0", masterWaiting)
	g.add("m0")
	g.awaitState("m0", masterFollower)
	_, l = g.leader()
	want := l.m.store.State()
	if got := c.m.store.State(); got.ClusterID != want.ClusterID || len(got.Mounts) != 1 {
		t.Errorf("the master that came back has %+v, want %+v", got, want)
	}
	// It counts again: the group goes on with it and one other.
	for i := 1; i < 3; i++ {
		if g.up[i] == l {
			g.stop(i)
		}
	}
	must.Eventually(t, "the leader answers", func() bool {
		_, l = g.leader()
		_, err = l.stat(t, "/m/f")
		return errs.KindOf(err) != errs.NotLeader
	})
	if err != nil {
		t.Error(err)
	}
}

// TestAddAndRemove grows a group of one to three, and takes its first leader
// out.
func TestAddAndRemove(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 3)
	g.startAll(1)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	_, err := api.NewGroupServiceClient(l.conn).AddMaster(t.Context(), &api.AddMasterRequest{Id: "m1"})
	wantKind(t, "adding one that is not there", err, errs.NotFound)
	_, err = api.NewGroupServiceClient(l.conn).RemoveMaster(t.Context(), &api.RemoveMasterRequest{Id: "m0"})
	wantKind(t, "removing the only one", err, errs.Invalid)
	for i := 1; i < 3; i++ {
		g.start(i)
		id := fmt.Sprint("m", i)
		g.awaitState(id, masterWaiting)
		g.add(id)
		g.awaitState(id, masterFollower)
	}
	watch, err := g.up[0].status.Watch(t.Context(), &api.WatchRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	g.remove("m0")
	must.Eventually(t, "another leads", func() bool { n, _ := g.leader(); return n != 0 })
	must.Eventually(t, "it waits", func() bool { return g.states()["m0"] == masterWaiting && len(g.states()) == 3 })
	g.change("remove m0 once more", func(c api.GroupServiceClient) error {
		_, err := c.RemoveMaster(t.Context(), &api.RemoveMasterRequest{Id: "m0"})
		return err
	})
	g.change("remove one that never was", func(c api.GroupServiceClient) error {
		_, err := c.RemoveMaster(t.Context(), &api.RemoveMasterRequest{Id: "m7"})
		if errs.KindOf(err) == errs.NotFound {
			return nil
		}
		return cmp.Or(err, errors.New("it was removed"))
	})
	// What it knows grows old: it tells nobody, and ends who watches it.
	for err == nil {
		_, err = watch.Recv()
	}
	wantKind(t, "watching a master that was removed", err, errs.Unavailable)
	_, err = g.up[0].status.Status(t.Context(), &api.StatusRequest{})
	wantKind(t, "the status of a master that was removed", err, errs.Unavailable)
	_, l = g.leader()
	if _, ok := l.m.store.State().Masters["m0"]; ok {
		t.Error("the master that was removed is remembered")
	}
	if _, err := l.stat(t, "/m/f"); err != nil {
		t.Error(err)
	}
}

// TestAddWasCutOff adds a master that had got a place in the group, but no log.
func TestAddWasCutOff(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 2)
	g.startAll(1)
	_, l := g.leader()
	must.OK(t, l.m.node.AddNonvoter("m1", g.deps[1].Raft.Addr().String()))
	g.start(1)
	g.awaitState("m1", masterEmpty)
	g.add("m1")
	g.awaitState("m1", masterFollower)
}

// TestAddAfterSilence: a master that falls silent while it waits is added when it is back.
func TestAddAfterSilence(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 2)
	g.startAll(2)
	g.awaitState("m1", masterWaiting)
	g.stop(1)
	_, l := g.leader()
	must.Eventually(t, "m1 is no longer listed", func() bool {
		l.clock.advance(members.SilentAfter)
		return len(g.states()) == 1
	})
	_, err := api.NewGroupServiceClient(l.conn).AddMaster(t.Context(), &api.AddMasterRequest{Id: "m1"})
	wantKind(t, "adding a silent master", err, errs.Unavailable) // which clients repeat
	g.start(1)
	g.add("m1")
	g.awaitState("m1", masterFollower)
}

// TestAddedMasterLeads: one that is elected before the next answer to its
// announcement, which says that it was added, serves at once.
func TestAddedMasterLeads(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(map[string]string{"f": "1"})}, testConfig())
	must.Eventually(t, "it leads", c.m.raft.Leading)
	c.mount(t, "/m", "mem://a", nil)
	for range 20 {
		c.m.raft.SetApart(true) // as the last answer said
		if _, err := c.stat(t, "/m/f"); err != nil {
			t.Fatal(err)
		}
	}
}

func isOutside(err error) bool {
	_, ok := errors.AsType[*rpcerr.Outside](err)
	return ok
}

// TestRemoveKeepsAMajority refuses to remove one master too many.
func TestRemoveKeepsAMajority(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, l := g.leader()
	var others []string
	for i := range 3 {
		if i != n {
			others = append(others, fmt.Sprint("m", i))
			g.awaitState(others[len(others)-1], masterFollower)
		}
	}
	for i := range 3 {
		if fmt.Sprint("m", i) == others[0] {
			g.stop(i)
		}
	}
	refused := func(when string) {
		t.Helper()
		_, err := api.NewGroupServiceClient(l.conn).RemoveMaster(t.Context(), &api.RemoveMasterRequest{Id: others[1]})
		wantKind(t, "removing the last follower "+when, err, errs.Unavailable)
		if !isOutside(err) || !strings.Contains(err.Error(), others[0]) {
			t.Errorf("removing the last follower %s: %v, want the leader's word on %s", when, err, others[0])
		}
	}
	refused("a moment after the other one stopped")
	l.clock.advance(members.SilentAfter)
	g.awaitState(others[0], masterSilent)
	g.awaitState(others[1], masterFollower)
	refused("when the other one is silent")
	g.remove(others[0])
	if states := g.states(); len(states) != 2 {
		t.Errorf("the group is %v", states)
	}
}

// TestMastersOfAnotherGroup: a master that founds a group alone is not misled
// by the addresses of another group, whose masters do not count on it.
func TestMastersOfAnotherGroup(t *testing.T) {
	t.Parallel()
	other := start(t, t.TempDir(), nil, testConfig())
	deps := Deps{UFS: memufs.Registry(nil), GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir(), Masters: []string{other.m.raft.GRPC}}
	c := startWith(t, deps, testConfig())
	must.Eventually(t, "it serves", func() bool {
		_, err := c.stat(t, "/")
		return err == nil
	})
	if heard := other.m.announcements.IDs(); len(heard) > 0 {
		t.Errorf("the other group heard of %v", heard)
	}
}

// TestTransfer makes a named follower lead.
func TestTransfer(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, _ := g.leader()
	to := (n + 1) % 3
	g.awaitState(fmt.Sprint("m", to), masterFollower)
	g.change("transfer", func(c api.GroupServiceClient) error {
		_, err := c.TransferLeadership(t.Context(), &api.TransferLeadershipRequest{Id: fmt.Sprint("m", to)})
		return err
	})
	must.Eventually(t, "it leads", func() bool { n, _ := g.leader(); return n == to })
}

// TestTransferToAny makes a follower lead, though the leader has not heard of any
// yet.
func TestTransferToAny(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, l := g.leader()
	for i := range 3 {
		l.m.announcements.Forget(fmt.Sprint("m", i))
	}
	g.change("transfer", func(c api.GroupServiceClient) error {
		if next, _ := g.leader(); next != n {
			return nil // the attempt before did it
		}
		_, err := c.TransferLeadership(t.Context(), &api.TransferLeadershipRequest{})
		return err
	})
	must.Eventually(t, "another one leads", func() bool { next, _ := g.leader(); return next != n })
	_, err := api.NewGroupServiceClient(l.conn).TransferLeadership(t.Context(), &api.TransferLeadershipRequest{Id: "nobody"})
	if errs.KindOf(err) == errs.Unknown {
		t.Error("leadership was given to nobody")
	}
}

// TestFollowersKnowAddresses: each master is known to all, also one that never
// led, and a follower names the leader.
func TestFollowersKnowAddresses(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	for _, c := range g.up {
		must.Eventually(t, "it knows all", func() bool { return len(c.m.store.State().Masters) == 3 })
	}
	// On a machine that stalls, the leader may step down between the questions.
	must.Eventually(t, "all name the one that leads", func() bool {
		n, l := g.leader()
		for i, c := range g.up {
			reply, err := api.NewGroupServiceClient(c.conn).Leader(t.Context(), &api.LeaderRequest{})
			if err != nil || reply.GetAddress() != l.m.raft.GRPC || reply.GetLeads() != (i == n) {
				t.Logf("master %d says that %v leads, %v", i, reply, err)
				return false
			}
			if i == n {
				continue
			}
			_, err = api.NewGroupServiceClient(c.conn).ListMasters(t.Context(), &api.ListMastersRequest{})
			if nl, ok := errors.AsType[*rpcerr.NotLeader](err); !ok || nl.Leader != l.m.raft.GRPC {
				t.Logf("follower %d answered %v", i, err)
				return false
			}
		}
		return true
	})
}

// TestOtherAddress: a follower that comes back on other ports is found again.
func TestOtherAddress(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, l := g.leader()
	i := (n + 1) % 3
	g.stop(i)
	g.deps[i].GRPC, g.deps[i].Raft = listen(t), listen(t)
	raftAddress := g.deps[i].Raft.Addr().String()
	c := g.start(i)
	l.mount(t, "/m", "mem://a", nil)
	must.Eventually(t, "it follows", func() bool { return len(c.m.store.State().Mounts) == 1 })
	v, _, err := l.m.node.Member(fmt.Sprint("m", i))
	if err != nil || string(v.Address) != raftAddress {
		t.Errorf("the group has %v, %v, want %s", v, err, raftAddress)
	}
}

// TestLogIsBounded: snapshots are taken while changes come, the log behind them
// is cut, and two of them are kept.
func TestLogIsBounded(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.RaftSnapshotEntries, cfg.RaftTrailingEntries = 100, 50
	cfg.RaftSnapshotInterval = size.Duration(5 * time.Millisecond)
	dir := t.TempDir()
	c := start(t, dir, nil, cfg)
	length := func() uint64 {
		first, last, err := c.m.node.LogRange()
		if err != nil {
			t.Fatal(err)
		}
		return last - first + 1
	}
	const changes, keptSnapshots = 400, 2
	for i := range changes {
		m := fsm.Master{ID: "x", GRPC: fmt.Sprint("h:", i)}
		if _, err := c.m.raft.Apply(t.Context(), fsm.Command{RegisterMaster: &m}); err != nil {
			t.Fatal(err)
		}
	}
	must.Eventually(t, "the log is cut", func() bool { return length() <= cfg.RaftSnapshotEntries+cfg.RaftTrailingEntries })
	// One more is there while the newest is written and the oldest not yet removed.
	must.Eventually(t, fmt.Sprintf("1 to %d snapshots are kept", keptSnapshots), func() bool {
		names, err := filepath.Glob(filepath.Join(dir, "snapshots", "*"))
		if err != nil {
			t.Fatal(err)
		}
		return len(names) > 0 && len(names) <= keptSnapshots
	})
	c.stop()
	again := start(t, dir, nil, cfg)
	if got := again.m.store.State().Masters["x"].GRPC; got != fmt.Sprint("h:", changes-1) {
		t.Errorf("after a start from them: %q", got)
	}
}

// TestStopWhileItWaits: a master that waits for the others ends when it is told
// to.
func TestStopWhileItWaits(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.start(0)
	g.stop(0)
	g = newGroup(t, 1, 2)
	g.start(1)
	g.stop(1)
}

// TestJoinsBySnapshot: a master is added when the log begins long after the
// group did.
func TestJoinsBySnapshot(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 2)
	g.cfg.RaftSnapshotEntries, g.cfg.RaftTrailingEntries = 50, 10
	g.cfg.RaftSnapshotInterval = size.Duration(5 * time.Millisecond)
	g.startAll(1)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	must.Eventually(t, "the log is cut", func() bool {
		if _, err := l.m.raft.Apply(t.Context(), fsm.Command{RegisterMaster: &fsm.Master{ID: "x", GRPC: "h:1"}}); err != nil {
			t.Fatal(err)
		}
		first, _, err := l.m.node.LogRange()
		if err != nil {
			t.Fatal(err)
		}
		return first > 50
	})
	c := g.start(1)
	g.awaitState("m1", masterWaiting)
	g.add("m1")
	if got, want := c.m.store.State(), l.m.store.State(); got.ClusterID != want.ClusterID || len(got.Mounts) != 1 || got.Masters["x"].GRPC != "h:1" {
		t.Errorf("the master that joined has %+v, want %+v", got, want)
	}
}

// TestLeaderAlone cuts the leader off from the others, not from its clients:
// it stops to answer as the leader, and another leads.
func TestLeaderAlone(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	n, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	l.m.node.Disconnect() // for good: its listener refuses, too
	must.Eventually(t, "it leads no more", func() bool { return !l.m.raft.Leading() })
	delete(g.up, n)
	_, next := g.leader()
	if _, err := next.ufs.RemoveUFS(t.Context(), &api.RemoveUFSRequest{Path: []byte("/m")}); err != nil {
		t.Fatal(err)
	}
	// It still has the under-store in its table, and must not say so.
	_, err := l.ufs.ListUFS(t.Context(), &api.ListUFSRequest{})
	wantKind(t, "what was the leader", err, errs.NotLeader)
	if len(l.m.store.State().Mounts) != 1 {
		t.Error("it was not cut off")
	}
}
