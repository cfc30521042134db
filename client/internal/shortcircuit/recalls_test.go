package shortcircuit

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"millrace/block"
	"millrace/blockio"
)

// A descriptor that nobody uses is kept for as long as its worker lets it stay,
// and given to others however old it is.
func TestKeptDescriptors(t *testing.T) {
	for name, tc := range map[string]struct {
		idle  time.Duration
		after time.Duration // that nobody used it
		kept  bool
	}{
		"any time":         {blockio.AnyTime, answerHolds - time.Second, true},
		"for a while":      {3 * time.Second, 2 * time.Second, true},
		"no longer":        {3 * time.Second, 3 * time.Second, false},
		"not heard lately": {blockio.AnyTime, answerHolds + time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			c, w := newCache(t, 100)
			f := w.file(c, 1000, "/a")
			first := f.take()
			w.say(c, blockio.Recalls{Position: 7, Idle: tc.idle})
			if err := first.Release(); err != nil {
				t.Fatal(err)
			}
			c.closeIdle(time.Now().Add(tc.after))
			if isOpen(first) != tc.kept {
				t.Fatalf("open: %v", isOpen(first))
			}
			c.mu.Lock()
			if old := c.files[f.id]; old != nil {
				old.came = time.Now().Add(-2 * descriptorKept)
			}
			c.mu.Unlock()
			asked := w.asked.Load()
			again := f.use()
			if (again.shared == first.shared) != tc.kept || (w.asked.Load() == asked) != tc.kept {
				t.Errorf("the same: %v, asked %d times", again.shared == first.shared, w.asked.Load()-asked)
			}
		})
	}
}

// Without an answer for a while, a descriptor is given to nobody after a
// minute.
func TestKeptDescriptorOfSilentWorker(t *testing.T) {
	c, w := newCache(t, 100)
	f := w.file(c, 1000, "/a")
	first := f.take()
	w.say(c, blockio.Recalls{Position: 7, Idle: blockio.AnyTime})
	if err := first.Release(); err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	c.files[f.id].came = time.Now().Add(-2 * descriptorKept)
	c.issuers["w0"].answered = time.Now().Add(-answerHolds)
	c.mu.Unlock()
	if again := f.use(); again.shared == first.shared || w.asked.Load() != 2 {
		t.Errorf("the worker was asked %d times", w.asked.Load())
	}
}

// What a worker wants back is closed when nobody uses it, and given to nobody
// behind its last user.
func TestRecalls(t *testing.T) {
	c, w := newCache(t, 100)
	a, b := w.file(c, 1000, "/a"), w.file(c, 1000, "/b")
	used := w.file(c, 1000, "/used")
	first := used.take() // the worker is asked as long as it has something out
	w.say(c, blockio.Recalls{Position: 7, Idle: blockio.AnyTime})
	recalled, kept, inUse := a.use(), b.use(), used.take()
	if err := first.Release(); err != nil {
		t.Fatal(err)
	}

	w.say(c, blockio.Recalls{Position: 9, Idle: blockio.AnyTime, Files: []block.FileID{a.id, used.id, {1}}})
	if isOpen(recalled) || !isOpen(kept) || !isOpen(inUse) {
		t.Fatalf("open: the recalled one %v, the other %v, the used one %v", isOpen(recalled), isOpen(kept), isOpen(inUse))
	}
	if d := used.use(); d.shared != inUse.shared || !d.IsRecalled() || kept.IsRecalled() { // shared as long as it is used
		t.Error("a descriptor in use was not shared, or it is not known what is recalled")
	}
	if err := inUse.Release(); err != nil || isOpen(inUse) {
		t.Errorf("open behind its last user: %v, %v", isOpen(inUse), err)
	}
	if d := a.use(); d.shared == recalled.shared || !isOpen(d) { // asked anew, and kept
		t.Error("not asked anew")
	}

	inUse = used.take()
	w.say(c, blockio.Recalls{Position: 20, Idle: 0})
	if w.since != 9 {
		t.Errorf("asked from %d, want 9", w.since)
	}
	if _, ok := c.Lookup(b.id); ok || isOpen(kept) {
		t.Error("not everything was given back")
	}
	if err := inUse.Release(); err != nil || isOpen(inUse) {
		t.Errorf("open behind its last user: %v, %v", isOpen(inUse), err)
	}
	if d := b.use(); !isOpen(d) {
		t.Error("what comes behind a recall is not kept")
	}
}

// A descriptor that was asked for before a recall was heard may be one that is
// recalled: it is not kept.
func TestRecallOfWhatIsOnItsWay(t *testing.T) {
	c, w := newCache(t, 100)
	f, other := w.file(c, 1000, "/a"), w.file(c, 1000, "/b")
	kept := other.take() // so that the worker is asked what it recalls
	w.say(c, blockio.Recalls{Position: 7, Idle: blockio.AnyTime})

	w.handing.Lock() // it is handing out
	got := make(chan Handle)
	go func() { got <- f.take() }()
	for w.asked.Load() < 2 {
		runtime.Gosched()
	}
	w.say(c, blockio.Recalls{Position: 9, Idle: blockio.AnyTime, Files: []block.FileID{f.id}})
	w.handing.Unlock()
	d := <-got
	if err := d.Release(); err != nil || isOpen(d) {
		t.Errorf("it was kept: %v, %v", isOpen(d), err)
	}
	if err := kept.Release(); err != nil || !isOpen(kept) {
		t.Errorf("the other one was closed: %v", err)
	}
}

// A listener hears of recalls until it stops, also when the cache has no descriptors left.
func TestOnRecall(t *testing.T) {
	c, w := newCache(t, 100)
	type recall struct {
		All   bool
		Files []block.FileID
	}
	var heard []recall
	stop := c.OnRecall(func(all bool, files []block.FileID) { heard = append(heard, recall{all, files}) })
	f := w.file(c, 1000, "/a")
	f.use()
	w.say(c, blockio.Recalls{Position: 7, Idle: 0})
	w.say(c, blockio.Recalls{Position: 8, Idle: blockio.AnyTime})
	c.mu.Lock()
	left := len(c.files)
	c.mu.Unlock()
	if left != 0 {
		t.Fatalf("%d descriptors are left", left)
	}
	w.say(c, blockio.Recalls{Position: 9, Idle: blockio.AnyTime, Files: []block.FileID{f.id, {1}}})
	stop() // and nothing is under way behind it
	if len(heard) != 2 || !heard[0].All || heard[1].All || !slices.Equal(heard[1].Files, []block.FileID{f.id, {1}}) {
		t.Errorf("heard %+v", heard)
	}
	f.use()
	w.say(c, blockio.Recalls{Position: 12, Idle: 0})
	if len(heard) != 2 {
		t.Errorf("heard behind stop: %+v", heard[2:])
	}
}
