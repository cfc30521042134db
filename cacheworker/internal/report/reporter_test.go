package report

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/errs"
	"millrace/tier"
)

// fakeWorker is a worker with a set of cached blocks.
type fakeWorker struct {
	mu      sync.Mutex
	cluster string
	known   bool
	refusal error
	version uint64              // of the mount table
	cached  map[block.Key]int64 // wholeBytes of them are all
	r       *reporter
	note    func(tier.BlockState)
}

func (s *fakeWorker) RegisterRequest() *api.RegisterRequest {
	return &api.RegisterRequest{WorkerId: "W"}
}

func (s *fakeWorker) HeartbeatRequest() *api.HeartbeatRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &api.HeartbeatRequest{WorkerId: "W", StartEpoch: 5, MountsVersion: s.version}
}

func (s *fakeWorker) Identity() (string, uint64) { return "W", 5 }

func (*fakeWorker) AdoptRules(*api.Rules) {}

func (s *fakeWorker) Adopt(cluster string, mounts *api.Mounts, _ *api.Placement) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version = max(s.version, mounts.GetVersion())
	if s.cluster != "" && cluster != s.cluster {
		return errs.E(errs.Invalid, "join", cluster, nil)
	}
	return nil
}

func (s *fakeWorker) Registered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known = true
}

func (s *fakeWorker) Refused(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = why
}

func (s *fakeWorker) isKnown() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known
}

// wholeBytes make a block of a fakeWorker whole.
const wholeBytes = 10

func (s *fakeWorker) state(k block.Key) tier.BlockState {
	n := s.cached[k]
	return tier.BlockState{File: k.File, Index: k.Index, CachedBytes: n, Whole: n == wholeBytes}
}

// told is what masters should know.
func (s *fakeWorker) told() map[uint64]bool { return reporttest.BlockMap(s.Blocks()) }

func (s *fakeWorker) Blocks() iter.Seq[tier.BlockState] {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]tier.BlockState, 0, len(s.cached))
	for k := range s.cached {
		all = append(all, s.state(k))
	}
	return slices.Values(all)
}

// put changes a block and tells the reporter.
func (s *fakeWorker) put(i int, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := block.Key{Index: uint32(i)}
	if n == 0 {
		delete(s.cached, key)
	} else {
		s.cached[key] = n
	}
	s.note(s.state(key))
}

// reporting runs a reporter in a bubble of synctest.
func reporting(t *testing.T, m *reporttest.Master, s *fakeWorker, test func()) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{
			Heartbeat: time.Second, Timeout: 5 * time.Second, ReportInterval: 100 * time.Millisecond,
			ReportQueue: 2 * BatchSize, Log: slog.New(slog.DiscardHandler),
		}
		s.cached = make(map[block.Key]int64)
		s.r = newReporter("m", reporttest.Client{Master: m}, s, &standing{}, cfg)
		s.note = s.r.changes.note
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { s.r.run(ctx); close(done) }()
		synctest.Wait()
		test()
		cancel()
		<-done
	})
}

func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// TestReporterIsRefused: a worker of another protocol knows why it is
// not let in, and goes on asking.
func TestReporterIsRefused(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{}
	m.Refuses = errs.Incompatible
	reporting(t, m, s, func() {
		after(10 * time.Second)
		if !errors.Is(s.refusal, errs.Incompatible) || s.isKnown() {
			t.Errorf("refused because of %v, registered: %v", s.refusal, s.isKnown())
		}
		m.Set(func() { m.Refuses = nil })
		after(2 * time.Second)
		if !s.isKnown() {
			t.Error("it did not ask again")
		}
	})
}

func TestReporterRegistersAndBeats(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{}
	m.Down = true
	reporting(t, m, s, func() {
		after(10 * time.Second)
		if s.isKnown() {
			t.Error("registered with a master that is down")
		}
		m.Set(func() { m.Down = false })
		after(2 * time.Second)
		if !s.isKnown() || m.Count(&m.Registers) != 1 {
			t.Fatalf("known %v after %d registrations", s.isKnown(), m.Count(&m.Registers))
		}
		before := m.Count(&m.Beats)
		after(10 * time.Second)
		if n := m.Count(&m.Beats) - before; n < 9 || n > 11 {
			t.Errorf("%d heartbeats in 10 s", n)
		}
		// A master that lost its registry gets the worker again.
		m.Set(func() { m.Known = false })
		after(2 * time.Second)
		if m.Count(&m.Registers) != 2 {
			t.Errorf("%d registrations", m.Count(&m.Registers))
		}
		// A kick is answered by a heartbeat at once.
		before = m.Count(&m.Beats)
		answer := make(chan error, 1)
		s.r.kicks <- answer
		synctest.Wait()
		if err := <-answer; err != nil || m.Count(&m.Beats) != before+1 {
			t.Errorf("a kick: %v, %d beats", err, m.Count(&m.Beats)-before)
		}
		m.Set(func() { m.Down = true })
		s.r.kicks <- answer
		if err := <-answer; !errors.Is(err, errs.Unavailable) {
			t.Errorf("a kick at a master that is down: %v", err)
		}
	})
}

// A master hears at once that the worker has the mount table that it just
// sent: until then it does not say that the cluster serves it.
func TestReporterTellsWhatItTook(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{}
	reporting(t, m, s, func() {
		after(5 * time.Second)
		for version := uint64(1); version < 4; version++ {
			m.Set(func() { m.Mounts = &api.Mounts{Version: version} })
			before := m.Count(&m.Beats)
			answer := make(chan error, 1)
			s.r.kicks <- answer
			if err := <-answer; err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got := m.LastBeat.GetMountsVersion(); got != version {
				t.Errorf("the master was told version %d, want %d", got, version)
			}
			if n := m.Count(&m.Beats) - before; n != 2 {
				t.Errorf("%d heartbeats for one new table, want 2", n)
			}
		}
		// A table that is older than the worker's brings no heartbeats of its own.
		m.Set(func() { m.Mounts = &api.Mounts{Version: 1} })
		before := m.Count(&m.Beats)
		after(5 * time.Second)
		if n := m.Count(&m.Beats) - before; n > 6 {
			t.Errorf("%d heartbeats in 5 s", n)
		}
	})
}

func TestReporterAtAFollower(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{}
	m.Follower = true
	reporting(t, m, s, func() {
		s.put(1, 10)
		after(3 * time.Second)
		if s.isKnown() || m.Count(&m.Beats) < 3 {
			t.Errorf("known %v after %d beats", s.isKnown(), m.Count(&m.Beats))
		}
		if d := cmp.Diff(s.told(), m.BlockMap()); d != "" {
			t.Errorf("a follower's block map: %s", d)
		}
		m.Set(func() { m.Known = true }) // the leader has told it
		after(2 * time.Second)
		if !s.isKnown() {
			t.Error("not known")
		}
	})
}

func TestReporterKeepsAwayFromAForeignMaster(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{cluster: "C2"}
	reporting(t, m, s, func() {
		s.put(1, 10)
		after(10 * time.Second)
		if s.isKnown() || m.Count(&m.Registers) != 0 || m.Count(&m.Reports) != 0 {
			t.Errorf("known %v, %d registrations, %d reports", s.isKnown(), m.Count(&m.Registers), m.Count(&m.Reports))
		}
	})
}

func TestReports(t *testing.T) {
	m, s := reporttest.NewMaster(), &fakeWorker{}
	reporting(t, m, s, func() {
		start := 0
		same := func(what string, fulls int) {
			t.Helper()
			if got := m.BlockMap(); !maps.Equal(s.told(), got) {
				t.Errorf("%s: the master has %d blocks, the worker %d", what, len(got), len(s.cached))
			}
			if n := m.Count(&m.Fulls) - start; n != fulls {
				t.Errorf("%s: %d full reports, want %d", what, n, fulls)
			}
		}
		for i := range 2*fullPart + 7 {
			s.put(i, 10)
		}
		after(time.Second)
		start = m.Count(&m.Fulls) - 1
		same("at the start", 1)

		before := m.Count(&m.Reports)
		for i := range 50 {
			s.put(3, int64(i+1))
			s.put(100_000+i, 5)
		}
		s.put(4, 0)
		after(time.Second)
		same("changes", 1)
		if m.Count(&m.Reports) != before+1 {
			t.Errorf("%d reports for changes of 52 blocks at once", m.Count(&m.Reports)-before)
		}

		for i := range BatchSize + BatchSize/2 {
			s.put(200_000+i, 5)
		}
		after(time.Second)
		same("more than a batch", 1)

		for i := range 3 * BatchSize {
			s.put(300_000+i, 5)
		}
		after(2 * time.Second)
		start = m.Count(&m.Fulls) - 2 // or not: batches may leave while they are put
		same("more than the queue holds", 2)

		m.Set(func() { m.Sequence += 3 })
		s.put(5, 0)
		after(2 * time.Second)
		same("a gap", 3)

		m.Set(func() { m.Down = true })
		s.put(6, 0)
		after(5 * time.Second)
		m.Set(func() { m.Down = false })
		after(5 * time.Second)
		same("a lost report", 4)

		m.Set(func() { clear(m.Blocks); m.Epoch = 0 }) // the master started anew
		after(3 * time.Second)
		same("a new master", 5)
	})
}

func TestChangesAreBounded(t *testing.T) {
	c := newChanges(10)
	c.takeFull()
	for i := range 10 {
		c.note(tier.BlockState{Index: uint32(i), CachedBytes: 1})
		c.note(tier.BlockState{Index: uint32(i), CachedBytes: 2})
	}
	if full, n := c.due(); full || n != 10 {
		t.Fatalf("full %v, %d changes", full, n)
	}
	c.note(tier.BlockState{Index: 11, CachedBytes: 3})
	if full, n := c.due(); !full || n != 1 {
		t.Fatalf("past the bound: full %v, %d changes", full, n)
	}
	c.takeFull()
	c.note(tier.BlockState{Index: 1, CachedBytes: 4})
	c.note(tier.BlockState{Index: 1, CachedBytes: 5, Whole: true})
	c.note(tier.BlockState{Index: 2, CachedBytes: 4})
	c.note(tier.BlockState{Index: 2})
	got := c.take(5)
	want := &api.ReportBlocksRequest{
		Cached: []uint64{block.Key{Index: 1}.LocationHash() | 1}, Gone: []uint64{block.Key{Index: 2}.LocationHash()},
	}
	if !proto.Equal(got, want) {
		t.Errorf("took %v, want %v", got, want)
	}
	if full, n := c.due(); full || n != 0 {
		t.Errorf("in the end: full %v, %d changes", full, n)
	}
}

// A master that asks for a full report while one is under way, or came between
// its answer and the question, gets it once.
func TestFullReportIsNotAskedForTwice(t *testing.T) {
	due := func(c *changes) bool { full, _ := c.due(); return full }
	c := newChanges(10)
	asked := c.fulls()
	c.takeFull()
	c.needFullSince(asked)
	if due(c) {
		t.Error("one is under way")
	}
	during := c.fulls()
	c.endFull()
	c.needFullSince(asked)
	c.needFullSince(during)
	if due(c) {
		t.Error("one came since")
	}
	c.needFullSince(c.fulls())
	if !due(c) {
		t.Error("the master lost what it had")
	}
}

func TestRefusalIsLoggedOnceAfterAnOutage(t *testing.T) {
	var out strings.Builder
	refusal := errs.E(errs.Permission, "", "", errors.New("the cause"))
	var said contactLog
	for _, err := range []error{errs.Unavailable, refusal, refusal} {
		said.note(slog.New(slog.NewTextHandler(&out, nil)), err)
	}
	if strings.Count(out.String(), "the cause") != 1 {
		t.Errorf("the log is:\n%s", &out)
	}
}
