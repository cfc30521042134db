package members

import (
	"testing"
	"time"

	"millrace/block"
)

const hotTestRate = 1000

// newTestHot returns hot blocks whose time stands still until pass moves it.
func newTestHot(replicas int) (h *hotBlocks, pass func(time.Duration)) {
	cfg, now := testConfig(), time.Unix(0, 0)
	cfg.HotRate, cfg.HotReplicas = hotTestRate, replicas
	return newHotBlocks(cfg, func() time.Time { return now }), func(d time.Duration) { now = now.Add(d) }
}

func hotKey(i int) block.Key { return block.Key{File: block.FileID{byte(i), byte(i >> 8), 1}} }

// servers returns how many serve a block, 1 if it is not hot.
func (h *hotBlocks) servers(k block.Key) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if b := h.all[k]; b != nil {
		return b.servers
	}
	return 1
}

// TestHotBlocksRiseAndFall: more servers at once when more is read than those
// that there are should serve, fewer only when far less is for a while.
func TestHotBlocksRiseAndFall(t *testing.T) {
	t.Parallel()
	h, pass := newTestHot(3)
	hold := testConfig().HotHold
	for i, step := range []struct {
		demand int64
		after  time.Duration // since the step before
		owners int
		want   int
		tell   bool
	}{
		{hotTestRate - 1, 0, 9, 1, false},
		{hotTestRate, 0, 9, 2, true},
		{hotTestRate, time.Second, 9, 2, false},
		{3 * hotTestRate, 0, 9, 4, true},
		{30 * hotTestRate, 0, 9, 4, false}, // no more than configured
		{0, 0, 9, 4, false},
		{0, hold - 1, 9, 4, true}, // told again
		{3 * hotTestRate, 0, 9, 4, false},
		{2 * hotTestRate, 0, 9, 4, false}, // would rise again too soon
		{1400, hold, 9, 4, true},
		{1400, hold - 1, 9, 4, true},
		{1400, 1, 9, 3, true},
		{400, 0, 9, 3, false},
		{400, hold, 9, 1, true},
		{0, hold, 9, 1, false},
		{9 * hotTestRate, 0, 2, 2, true}, // no more than there are workers
		{9 * hotTestRate, 0, 1, 1, true},
		{9 * hotTestRate, 0, 9, 4, true},
		{9 * hotTestRate, hotEvery - 1, 9, 4, false},
		{9 * hotTestRate, 1, 9, 4, true}, // told again in time
	} {
		pass(step.after)
		tell := h.update(map[block.Key]int64{hotKey(1): step.demand}, step.owners)
		if n := h.servers(hotKey(1)); n != step.want || tell != step.tell {
			t.Errorf("step %d: %d servers, told: %v; want %d, %v", i, n, tell, step.want, step.tell)
		}
	}
}

// TestHotBlocksAreBounded: the hottest come first, and what is hot stays.
func TestHotBlocksAreBounded(t *testing.T) {
	t.Parallel()
	h, _ := newTestHot(1)
	demand := make(map[block.Key]int64)
	for i := range 2 * maxHotBlocks {
		demand[hotKey(i)] = hotTestRate + int64(i)
	}
	h.update(demand, 9)
	demand[hotKey(-1)] = 1 << 40
	h.update(demand, 9)
	all, valid := h.proto()
	if len(all) != maxHotBlocks || len(h.all) != maxHotBlocks || valid != hotValid {
		t.Errorf("%d blocks are hot for %v", len(all), valid)
	}
	for i := maxHotBlocks; i < 2*maxHotBlocks; i++ {
		if h.servers(hotKey(i)) != 2 {
			t.Fatalf("block %d is not hot", i)
		}
	}
	for _, b := range all {
		if b.GetServers() != 2 || len(b.GetFileId()) != 16 {
			t.Fatalf("told %v", b)
		}
	}
}

func TestNothingIsHotAtRate0(t *testing.T) {
	t.Parallel()
	h, _ := newTestHot(3)
	h.rate = 0
	if h.update(map[block.Key]int64{hotKey(1): 1 << 60}, 9) || len(h.all) != 0 {
		t.Error("a block is hot")
	}
}
