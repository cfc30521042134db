package upkeep

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
)

// shardsOn is segmentOn for shards such as "1a1" or "2b1:damaged", which begin with their numbers.
func shardsOn(shards string) *api.TreeSegment {
	s := segmentOn("")
	s.Encoding = &api.SegmentEncoding{Length: s.GetLength()}
	for i, text := range strings.Fields(shards) {
		worker, state, _ := strings.Cut(text[1:], ":")
		r := &api.TreeReplica{Worker: worker, Id: uint64(100 + i), Shard: uint32(text[0] - '0'), Damaged: state == "damaged"}
		if state != "unfinished" {
			r.Length = block.ShardFile(s.GetLength())
		}
		s.Replicas = append(s.Replicas, r)
	}
	return s
}

func TestAssessShards(t *testing.T) {
	t.Parallel()
	const four, first = "a1 b1 c1 d1 ", "1a1 2b1 3c1 4d1 "
	for _, c := range []struct{ workers, shards, want string }{
		{four + "e1 f1", first + "5e1 6f1", "3 copies"},
		{four + "e1 f1:restarts", first + "5e1 6f1", "2 copies"},
		{four + "e1 f1:gone", first + "5e1 6f1", "2 copies, lacks 6"},
		{four + "e1:restarts f1:restarts", first + "5e1 6f1", "1 copies, lacks 5"},
		{four + "e1:drains f1:gone g1", first + "5e1 6f1", "2 copies, lacks 6"},
		{four + "e1:gone f1", first + "5e1 6f1:damaged", "1 copies, lacks 6"},
		{four + "e1 f1", first + "5e1 5f1", "2 copies, lacks 6, drops f1"},
		{four + "e1 e2 f1", first + "5e1 6e2", "2 copies, lacks 6"},
		{four + "e1 f1 g1", first + "5e1 6f1:damaged 6g1", "3 copies, drops f1"},
		{four + "e1 f1 g1", first + "5e1 6f1:damaged 6g1:unfinished", "2 copies, lacks 6, drops g1"},
		{four + "e1 f1:drains", first + "5e1 6f1", "3 copies, lacks 6, moves out"},
		{four + "e1:gone f1:gone", "1a1 2b1 3c1 3d1 5e1 6f1", "0 copies, drops d1"},
	} {
		n := keeperOf(3, c.workers).current().assess(segmentID, shardsOn(c.shards))
		got := fmt.Sprint(n.readable, " copies")
		if n.lacks() {
			got += fmt.Sprint(", lacks ", n.shard)
		}
		for _, r := range n.surplus {
			got += ", drops " + r.GetWorker()
		}
		if n.sparse {
			got += ", moves out"
		}
		if got != c.want {
			t.Errorf("%s on %s: %s, want %s", c.shards, c.workers, got, c.want)
		}
	}
}

func TestWhatIsEncoded(t *testing.T) {
	t.Parallel()
	const six = "a1 b1 c1 d1 e1 f1"
	type all struct {
		*api.TreeSegment
		*Volume
		*findings
	}
	for name, c := range map[string]struct {
		workers string
		change  func(all)
		want    bool
	}{
		"cold":                  {six, func(all) {}, true},
		"five domains":          {"a1 a2 b1 c1 d1 e1", func(all) {}, false},
		"a full disk":           {six + ":full", func(all) {}, false},
		"warm":                  {six, func(a all) { a.ChangedNs = time.Now().UnixNano() }, false},
		"of an earlier release": {six, func(a all) { a.ChangedNs = 0 }, false},
		"held":                  {six, func(a all) { a.Holder = 1 }, false},
		"one copy":              {six, func(a all) { a.Copies = 1 }, false},
		"never":                 {six, func(a all) { a.EncodeAfter = 0 }, false},
		"never, and asked":      {six, func(a all) { a.EncodeAfter, a.Asked = 0, true }, true},
		"a backup needs space":  {six, func(a all) { a.tight = true }, false},
	} {
		k, segment := keeperOf(3, c.workers), segmentOn("a1 b1 c1")
		f := newFindings(k.current())
		segment.ChangedNs, f.Volumes[0].EncodeAfter = time.Now().Add(-2*time.Hour).UnixNano(), time.Hour
		c.change(all{segment, &f.Volumes[0], f})
		newSurveyor(k, newQueue(k)).lookCold(f, task{segment: segmentID}, segment)
		if got := len(f.tasks[background])+len(f.tasks[cold]) > 0; got != c.want {
			t.Errorf("%s: it is encoded: %v", name, got)
		}
	}
}
