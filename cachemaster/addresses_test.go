package cachemaster

import (
	"fmt"
	"net"
	"testing"

	"millrace/internal/must"
)

// stopWithData gives a group a mount that all masters know, and stops it.
func (g *testGroup) stopWithData() {
	g.t.Helper()
	_, l := g.leader()
	l.mount(g.t, "/old", "mem://a", nil)
	g.awaitMounts(1)
	for i := range g.up {
		g.stop(i)
	}
}

// reconfigure enters the masters' gRPC addresses in cluster.masters. The voters stay as they were.
func (g *testGroup) reconfigure() {
	var masters []string
	for _, d := range g.deps {
		masters = append(masters, d.GRPC.Addr().String())
	}
	for i := range g.deps {
		g.deps[i].Masters = masters
	}
}

// awaitMounts waits until each running master has so many mounts, and the present addresses of all that run.
func (g *testGroup) awaitMounts(n int) {
	g.t.Helper()
	for _, c := range g.up {
		for i := range g.up {
			must.Eventually(g.t, "all know the mounts and the addresses", func() bool {
				st, id := c.m.store.State(), fmt.Sprint("m", i)
				if len(st.Mounts) != n || st.Masters[id].GRPC != g.deps[i].GRPC.Addr().String() {
					return false
				}
				v, _, _ := c.m.node.Member(id)
				return string(v.Address) == g.deps[i].Raft.Addr().String()
			})
		}
	}
}

func TestAllMastersMove(t *testing.T) {
	t.Parallel()
	for name, move := range map[string]func(g *testGroup, old []net.Listener, i int) net.Listener{
		"to new addresses":          func(g *testGroup, _ []net.Listener, _ int) net.Listener { return listen(g.t) },
		"to each other's addresses": func(_ *testGroup, old []net.Listener, i int) net.Listener { return old[(i+1)%len(old)] },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newGroup(t, 2, 3) // the third is in no list of voters
			g.startAll(3)
			g.awaitState("m2", masterWaiting)
			g.add("m2")
			g.stopWithData()
			var grpc, raft []net.Listener
			for _, d := range g.deps {
				grpc, raft = append(grpc, d.GRPC), append(raft, d.Raft)
			}
			for i := range g.deps {
				g.deps[i].GRPC, g.deps[i].Raft = move(g, grpc, i), move(g, raft, i)
			}
			g.reconfigure()
			g.start(1)
			g.start(2)
			_, l := g.leader()
			l.mount(t, "/new", "mem://a", nil)
			g.awaitMounts(2)
			for i := range g.up {
				if absent := l.m.store.State().Masters["m0"].GRPC; absent == g.deps[i].GRPC.Addr().String() {
					t.Errorf("m%d would answer for m0 too, at %s", i, absent)
				}
			}
			g.start(0)
			g.awaitMounts(2)
		})
	}
}
