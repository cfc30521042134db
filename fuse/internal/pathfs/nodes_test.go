package pathfs

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/internal/testmode"
)

func entry(p, tag string, valid time.Time) *client.Entry {
	e := &client.Entry{Path: p, Size: 3, MTime: fusetest.Born(), Tag: tag, ValidUntil: valid}
	e.FileID = block.DeriveFileID(1, p, tag, 3, block.DefaultBlockSize)
	return e
}

// node is refer for its first result.
func (t *table) node(e *client.Entry, asked time.Time) *node {
	n, _, _ := t.refer(e, asked)
	return n
}

// holdOpen has somebody open a node.
func (n *node) holdOpen() { n.opening = &opening{count: 1} }

func TestNodesOfVersions(t *testing.T) {
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	t0 := time.Now()
	a := tb.node(entry("/x", "1", t0), t0)
	if again := tb.node(entry("/x", "1", t0), t0.Add(1)); again != a {
		t.Fatal("one version got two nodes")
	}
	if a.id == kernel.RootID || a.lookups != 2 {
		t.Fatalf("node %+v", a)
	}
	a.holdOpen()
	b := tb.node(entry("/x", "2", t0), t0.Add(2))
	switch {
	case b == a || b.id == a.id:
		t.Fatal("a new version must be a new node while the old one is open")
	case b.ino == a.ino:
		t.Error("another version must have another inode number")
	case !a.superseded.Load() || b.superseded.Load():
		t.Error("the old version alone must be superseded")
	}
	// An answer from before b's does not bring a back.
	if n := tb.node(entry("/x", "1", t0), t0.Add(1)); n != b {
		t.Error("an older answer replaced a newer one")
	}
	if tb.stillIs(b, entry("/x", "3", t0)) || !b.superseded.Load() {
		t.Error("a newer version must supersede")
	}
	b.holdOpen()
	if c := tb.node(entry("/x", "1", t0), t0.Add(4)); c != a || !b.superseded.Load() || a.superseded.Load() {
		t.Error("a version that came back must be the node that still shows it")
	}
}

// TestIdleNodeMovesOn: a node that nobody has open shows the next version, so that
// who holds it without a name sees that.
func TestIdleNodeMovesOn(t *testing.T) {
	for _, tried := range []bool{false, true} {
		tb := newTable(&client.Entry{Path: "/", Dir: true})
		now := time.Now()
		a := tb.node(entry("/x", "1", now), now)
		a.tried.Store(tried)
		next := entry("/x", "2", now)
		next.Size = 77
		if n, v, others := tb.refer(next, now.Add(1)); n != a || v.size != 77 || others || n.superseded.Load() || n.moves.Load() != 1 {
			t.Errorf("%+v shows %+v", n, v)
		}
		// Where nobody knows who has it open, it does as long as nobody has read it.
		tb.fixed = true
		a.tried.Store(tried)
		if n := tb.node(entry("/x", "3", now), now.Add(2)); (n == a) == tried {
			t.Errorf("read: %v; the same node: %v", tried, n == a)
		}
	}
}

// TestHeldNodes: of several nodes of a path, an overlay gets the one that it opened,
// else the one that was there first, and another when it asks again.
func TestHeldNodes(t *testing.T) {
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	now := time.Now()
	var all []*node
	for i := range 3 {
		n := tb.node(entry("/x", fmt.Sprint(i), now), now.Add(time.Duration(i)))
		n.holdOpen()
		all = append(all, n)
	}
	if n := tb.hold("/x", 0); n != all[0] || n.lookups != 2 {
		t.Errorf("not the oldest: %+v", n)
	}
	if n := tb.hold("/x", all[0].id); n != all[1] {
		t.Errorf("not the next: %+v", n)
	}
	tb.holds(all[2])
	if n := tb.hold("/x", 0); n != all[2] {
		t.Errorf("not the one that it opened: %+v", n)
	}
	if n := tb.hold("/x", all[2].id); n != all[0] {
		t.Errorf("not another: %+v", n)
	}
	for _, n := range []*node{all[1], all[2], all[0]} { // each place in the chain
		tb.forget(n.id, 9)
		if h := tb.hold("/x", n.id); h == n {
			t.Error("a node that is forgotten is found")
		} else if h != nil {
			tb.forget(h.id, 1)
		}
	}
	if tb.has("/x") || tb.len() != 1 {
		t.Error("nodes are left")
	}
}

func TestNodeKinds(t *testing.T) {
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	now := time.Now()
	dir := &client.Entry{Path: "/d", Dir: true}
	d := tb.node(dir, now)
	if d2 := tb.node(&client.Entry{Path: "/d", Dir: true}, now.Add(1)); d2 != d {
		t.Error("a directory has one node")
	}
	f := tb.node(entry("/d", "1", now), now.Add(2))
	if f == d || !d.superseded.Load() {
		t.Error("a file in the place of a directory is another node")
	}
}

func TestForget(t *testing.T) {
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	now := time.Now()
	a := tb.node(entry("/x", "1", now), now)
	tb.node(entry("/x", "1", now), now)
	a.holdOpen()
	b := tb.node(entry("/x", "2", now), now.Add(1))
	tb.forget(a.id, 1)
	if tb.get(a.id) != a {
		t.Fatal("forgotten with a reference left")
	}
	tb.forget(a.id, 1)
	if tb.get(a.id) != nil {
		t.Fatal("not forgotten")
	}
	if n := tb.node(entry("/x", "2", now), now.Add(1)); n != b {
		t.Fatal("forgetting an old version lost the current one")
	}
	tb.forget(b.id, 100) // more than there are
	tb.forget(b.id, 1)
	tb.forget(kernel.RootID, 1<<40)
	if tb.has("/x") || tb.get(kernel.RootID) == nil || tb.len() != 1 {
		t.Fatal("wrong nodes are left")
	}
}

func TestForgetInBulk(t *testing.T) {
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	now := time.Now()
	const many = 100_000
	ids := make([]uint64, 0, many)
	for i := range many {
		ids = append(ids, tb.node(entry(fmt.Sprintf("/d/%d", i), "1", now), now).id)
	}
	if tb.len() != many+1 {
		t.Fatal(tb.len())
	}
	for _, id := range ids {
		tb.forget(id, 1)
	}
	if tb.len() != 1 {
		t.Fatalf("%d nodes are left when the kernel forgot all", tb.len())
	}
	for i := range tb.shards {
		if s := &tb.shards[i]; len(s.byID) != 0 || len(s.byPath) > 1 {
			t.Fatalf("shard %d keeps %d nodes and %d paths", i, len(s.byID), len(s.byPath))
		}
	}
}

// heap returns the bytes that live objects take.
func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// BenchmarkNodeMemory states what a name takes in the table of nodes.
func BenchmarkNodeMemory(b *testing.B) {
	const names = 100_000
	now := time.Now()
	for b.Loop() {
		before := heap()
		t := newTable(&client.Entry{Path: "/", Dir: true})
		for i := range names {
			t.refer(entry(fmt.Sprintf("/mnt/dataset/part-00042/image-%08d.jpeg", i), fmt.Sprintf("%032x", i), now), now)
		}
		b.ReportMetric(float64(heap()-before)/names, "B/name")
		runtime.KeepAlive(t)
	}
}

// TestClockIsSetBack: answers are as new as they are, whatever the wall clock
// says.
func TestClockIsSetBack(t *testing.T) {
	const back = 3600
	tb := newTable(&client.Entry{Path: "/", Dir: true})
	now := time.Now()
	a := tb.node(entry("/x", "1", now), now)
	a.holdOpen()
	later := testmode.SetBack(now.Add(time.Second), back)
	if b := tb.node(entry("/x", "2", now), later); b == a || !a.superseded.Load() {
		t.Error("a new version is taken for an old one")
	}
}
