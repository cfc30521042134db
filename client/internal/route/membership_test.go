package route

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/workertest"
)

func TestOrderOfOwners(t *testing.T) {
	m := membershipOf(&api.Membership{Placement: &api.Placement{Workers: []*api.PlacedWorker{
		{Id: "a", Weight: 1}, {Id: "b", Weight: 1}, {Id: "c", Weight: 1}, {Id: "d", Weight: 1}, {Id: "unknown", Weight: 1},
	}}})
	key := block.Key{File: block.FileID{3}}
	var order []block.WorkerID
	for _, id := range m.placement.Owners(key, 1, 5) {
		if id != "unknown" {
			order = append(order, id)
			m.members[id] = member{id: id, state: "live"}
		}
	}
	ids := func(tripped ...block.WorkerID) []block.WorkerID {
		var got []block.WorkerID
		for _, w := range m.owners(key, 1, 5, func(id block.WorkerID) bool { return slices.Contains(tripped, id) }, false) {
			got = append(got, w.id)
		}
		return got
	}
	if diff := cmp.Diff(order, ids()); diff != "" {
		t.Error(diff)
	}
	// One that failed a moment ago comes last, one that is lost before it.
	m.members[order[1]] = member{id: order[1], state: "lost"}
	want := []block.WorkerID{order[2], order[3], order[1], order[0]}
	if diff := cmp.Diff(want, ids(order[0])); diff != "" {
		t.Error(diff)
	}
}

// TestReplicaComesFirst: the best worker of this host is asked before the
// owners, to keep a replica, unless the first owner is one of this host, and as
// long as it is likely to answer.
func TestReplicaComesFirst(t *testing.T) {
	m := membershipOf(&api.Membership{Placement: &api.Placement{Workers: []*api.PlacedWorker{
		{Id: "a", Weight: 1}, {Id: "b", Weight: 1}, {Id: "c", Weight: 1}, {Id: "d", Weight: 1},
	}}})
	key := block.Key{File: block.FileID{3}}
	order := m.placement.Owners(key, 1, 4)
	for _, id := range order {
		m.members[id] = member{id: id, state: "live"}
	}
	for name, tc := range map[string]struct {
		here    []int // in order
		tripped []int
		lost    int
		want    []int
		replica bool
	}{
		"nobody is here":          {nil, nil, -1, []int{0, 1}, false},
		"the owner is here":       {[]int{0, 3}, nil, -1, []int{0, 1}, false},
		"the last is here":        {[]int{3}, nil, -1, []int{3, 0, 1}, true},
		"the second owner is":     {[]int{1}, nil, -1, []int{1, 0}, true},
		"the better of two":       {[]int{3, 2}, nil, -1, []int{2, 0, 1}, true},
		"the better one failed":   {[]int{3, 2}, []int{2}, -1, []int{3, 0, 1}, true},
		"the one that is is lost": {[]int{3}, nil, 3, []int{0, 1}, false},
	} {
		is := func(list []int, id block.WorkerID) bool {
			return slices.ContainsFunc(list, func(i int) bool { return order[i] == id })
		}
		v := &membership{placement: m.placement, members: maps.Clone(m.members)}
		if tc.lost >= 0 {
			v.members[order[tc.lost]] = member{id: order[tc.lost], state: "lost"}
		}
		v.find(func(w *member) bool { return is(tc.here, w.id) })
		got := v.owners(key, 1, 2, func(id block.WorkerID) bool { return is(tc.tripped, id) }, true)
		var ids, want []block.WorkerID
		for i, w := range got {
			ids = append(ids, w.id)
			if w.replica != (tc.replica && i == 0) {
				t.Errorf("%s: number %d keeps a replica: %v", name, i, w.replica)
			}
		}
		for _, i := range tc.want {
			want = append(want, order[i])
		}
		if diff := cmp.Diff(want, ids); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestDeadAndSuspectOwners(t *testing.T) {
	c := newCluster(t, 3)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	first := c.owner(ticket, 0, 0)
	c.stops[first]()
	f := open(t, c.dial(t), "/x")
	check(t, f, workertest.BytesOf(ticket), 5, 1000)

	// One that the masters call suspect is not asked first.
	second := c.owner(ticket, 0, 1)
	before := c.workers[second].Reads.Load()
	c.master.tell(func(m *api.Membership) {
		m.Workers = nil
		for i, w := range c.workers {
			state := "live"
			if i == second || i == first {
				state = "suspect"
			}
			m.Workers = append(m.Workers, w.Info(state))
		}
	})
	for {
		if m, _ := f.router.members.now(); m.placement.Epoch == c.master.membership.GetPlacement().GetEpoch() {
			break
		}
		time.Sleep(time.Millisecond)
	}
	check(t, f, workertest.BytesOf(ticket), 5, 1000)
	if n := c.workers[second].Reads.Load(); n != before {
		t.Error("a suspect worker was asked")
	}
}

// A master that lags behind does not take the client back.
func TestOlderMembershipIsIgnored(t *testing.T) {
	m := newMembers(nil, nil, nil, func(*membership) {})
	for _, epoch := range []uint64{3, 1} {
		m.take(membershipOf(&api.Membership{ClusterId: "c", Placement: &api.Placement{Epoch: epoch}}))
	}
	if now, _ := m.now(); now.placement.Epoch != 3 {
		t.Errorf("epoch %d, want 3", now.placement.Epoch)
	}
}
