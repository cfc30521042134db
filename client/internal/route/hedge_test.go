package route

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/workertest"
	"millrace/internal/breaker"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// hedging switches hedges on.
func hedging(cfg *Config) { cfg.HedgeShare = 0.05 }

// stuck is a worker that takes reads and answers them only when it is told to.
type stuck struct {
	began, ended atomic.Int64
	release      chan struct{} // closed: it answers
	fail         error         // its answer, if it is set
}

type stuckFile struct {
	s *stuck
	t *block.Ticket
}

func (s *stuck) Open(_ context.Context, t *block.Ticket) (blockio.File, error) {
	return &stuckFile{s, t}, nil
}

func (f *stuckFile) Read(ctx context.Context, req blockio.ReadRequest, r blockio.Responder) error {
	f.s.began.Add(1)
	defer f.s.ended.Add(1)
	select {
	case <-f.s.release:
	case <-ctx.Done():
		return ctx.Err()
	}
	if f.s.fail != nil {
		return f.s.fail
	}
	p := make([]byte, req.Extent.Length)
	workertest.Fill(p, f.t.FileID, req.Extent.Offset)
	return r.Write(p)
}

func (f *stuckFile) Close() error { return nil }

// knownTo returns what the client keeps of a worker.
func knownTo(t *testing.T, cl *Router, w *workertest.Worker) *Worker {
	t.Helper()
	m, _, err := cl.members.wait(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	to := m.members[w.ID]
	x, err := cl.workers.get(&to)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// neverSlow has the client take no answer of these workers for slow: on a busy
// machine any may be, and then others are asked beside them.
func neverSlow(t *testing.T, cl *Router, workers ...*workertest.Worker) {
	t.Helper()
	for _, w := range workers {
		x := knownTo(t, cl, w)
		for i := range x.history.slow {
			x.history.slow[i].Store(int64(time.Hour))
		}
	}
}

// answerBehind has w answer a read only when the slow workers, each of which was
// asked for it before, have all begun theirs: else they might be told to stop
// before they hear of it.
func answerBehind(w *workertest.Worker, s *stuck, slow int64) {
	w.FailWith(func(*block.Ticket, block.Extent) error {
		if !must.Poll(func() bool { return s.began.Load() >= slow*w.Reads.Load() }) {
			return errs.E(errs.Internal, "", "", errors.New("the slow workers were not asked"))
		}
		return nil
	})
}

// checkLeftAlone reads until no slow worker is asked first: a read that asks one
// ends by a hedge alone. On a busy machine the circuit breaker may let the next
// read probe the worker, which opens it for longer.
func checkLeftAlone(t *testing.T, cl *Router, f *Reader, want []byte) {
	t.Helper()
	for range 5 {
		begun := cl.hedgesBegun.Load()
		check(t, f, want, 0, int64(len(want)))
		if cl.hedgesBegun.Load() == begun {
			return
		}
	}
	t.Error("slow workers are asked first again and again")
}

// stuckCluster is a cluster whose owner of a file of one block is stuck. The other
// workers are never slow.
func stuckCluster(t *testing.T) (s *stuck, other *workertest.Worker, cl *Router, ticket *block.Ticket) {
	t.Helper()
	c := newCluster(t, 3)
	ticket = c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	s = &stuck{release: make(chan struct{})}
	old := c.workers[c.owner(ticket, 0, 0)]
	owner := &workertest.Worker{ID: old.ID, Handler: s}
	owner.Serve(t, "", "")
	c.workers[c.owner(ticket, 0, 0)] = owner
	c.announce()
	cl = c.dial(t, hedging)
	other = c.workers[c.owner(ticket, 0, 1)]
	neverSlow(t, cl, other, c.workers[c.owner(ticket, 0, 2)])
	return s, other, cl, ticket
}

func TestNoHedgeBeforeTheThreshold(t *testing.T) {
	t.Parallel()
	_, _, cl, ticket := stuckCluster(t)
	cl.cfg.HedgeThreshold = 2 * defaultHedgeDelay
	f, began := open(t, cl, "/x"), time.Now()
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	if took := time.Since(began); took < cl.cfg.HedgeThreshold {
		t.Errorf("the second worker answered after %v", took)
	}
}

// TestSlowReadsAreHedged: the next owner has the bytes, the slow one is told
// to stop, and after a few times is not asked first any more.
func TestSlowReadsAreHedged(t *testing.T) {
	t.Parallel()
	s, other, cl, ticket := stuckCluster(t)
	f := open(t, cl, "/x")
	want := workertest.BytesOf(ticket)
	answerBehind(other, s, 1)
	for i := range breaker.MaxLost {
		check(t, f, want, int64(i), 1<<20-int64(i))
		if n := other.Reads.Load(); int(n) != i+1 {
			t.Fatalf("%d reads of the other worker, want %d", n, i+1)
		}
	}
	if b, w := cl.hedgesBegun.Load(), cl.hedgesWon.Load(); b != breaker.MaxLost || w != breaker.MaxLost {
		t.Errorf("%d hedges begun, %d won, want %d", b, w, breaker.MaxLost)
	}
	must.Eventually(t, "word to the slow worker that nobody waits", func() bool { return s.ended.Load() == breaker.MaxLost })
	if n := s.began.Load(); n != breaker.MaxLost {
		t.Errorf("%d reads of the slow worker, want %d", n, breaker.MaxLost)
	}
	other.FailWith(nil)
	checkLeftAlone(t, cl, f, want)
}

// TestHedgesNeedABudget: without one a slow read waits for its worker, unless
// its circuit breaker is open.
func TestHedgesNeedABudget(t *testing.T) {
	t.Parallel()
	s, other, cl, ticket := stuckCluster(t)
	f := open(t, cl, "/x")
	cl.hedges.share = 0
	cl.hedges.saved.Store(wholeHedge - 1)
	cl.hedges.overdrawn.Store(maxSavedHedges)
	read := make(chan struct{})
	go func() {
		defer close(read)
		check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	}()
	must.Eventually(t, "the read of the slow worker", func() bool { return s.began.Load() > 0 })
	x := cl.workers.find(f.choice.Load().to.id)
	// Who looks for another worker, and finds none, has the slow one probed.
	must.Eventually(t, "the look for another worker", func() bool { return x.probed.Load() != 0 || cl.hedgesBegun.Load() != 0 })
	if n := cl.hedgesBegun.Load(); n != 0 {
		t.Errorf("%d hedges without a budget", n)
	}
	must.Eventually(t, "the answer of the other worker", func() bool {
		x.breaker.Failed() // and again, when the breaker has closed
		select {
		case <-read:
			return true
		default:
			return false
		}
	})
	if n := cl.hedgesWon.Load(); n != 1 {
		t.Errorf("%d hedges won, want 1", n)
	}
	if n := other.Reads.Load(); n != 1 {
		t.Errorf("%d reads of the other worker, want 1", n)
	}
}

// TestStuckReadsNeedNone: who has waited for long is helped, whatever the budget.
func TestStuckReadsNeedNone(t *testing.T) {
	t.Parallel()
	_, other, cl, ticket := stuckCluster(t)
	f := open(t, cl, "/x")
	cl.hedges.share = 0
	cl.hedges.saved.Store(0)
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	if n := other.Reads.Load(); n != 1 {
		t.Errorf("%d reads of the other worker, want 1", n)
	}
	if n := cl.hedges.overdrawn.Load(); n != 0 {
		t.Errorf("%d are being helped still", n)
	}
}

// TestSlowReadThatAnswers: who was slow and answers first wins, and the other
// read is given up.
func TestSlowReadThatAnswers(t *testing.T) {
	s, other, cl, ticket := stuckCluster(t)
	began := make(chan struct{})
	hold := make(chan struct{})
	other.FailWith(func(*block.Ticket, block.Extent) error {
		close(began)
		<-hold
		return errs.E(errs.Internal, "", "", nil)
	})
	go func() {
		<-began
		close(s.release)
	}()
	f := open(t, cl, "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	close(hold)
	if b, w := cl.hedgesBegun.Load(), cl.hedgesWon.Load(); b != 1 || w != 0 {
		t.Errorf("%d hedges begun, %d won", b, w)
	}
}

// TestHedgeThatFails: the other worker fails, and the slow one answers after
// all.
func TestHedgeThatFails(t *testing.T) {
	s, other, cl, ticket := stuckCluster(t)
	release := sync.OnceFunc(func() { close(s.release) })
	other.FailWith(func(*block.Ticket, block.Extent) error {
		release()
		return errs.E(errs.Internal, "", "", nil)
	})
	f := open(t, cl, "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
}

// TestSecondIsSlowToo: the third worker is asked, and both slow ones are told to
// stop.
func TestSecondIsSlowToo(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	s := &stuck{release: make(chan struct{})}
	for n := range 2 {
		i := c.owner(ticket, 0, n)
		w := &workertest.Worker{ID: c.workers[i].ID, Handler: s}
		w.Serve(t, "", "")
		c.workers[i] = w
	}
	third := c.workers[c.owner(ticket, 0, 2)]
	c.announce()
	cl := c.dial(t, hedging)
	neverSlow(t, cl, third, c.workers[c.owner(ticket, 0, 3)])
	answerBehind(third, s, 2)
	f := open(t, cl, "/x")
	for range breaker.MaxLost {
		check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	}
	must.Eventually(t, "word to the slow workers that nobody waits", func() bool { return s.ended.Load() == 2*breaker.MaxLost })
	if n := s.began.Load(); n != 2*breaker.MaxLost {
		t.Errorf("%d reads of the slow workers, want %d", n, 2*breaker.MaxLost)
	}
	if b, w, n := cl.hedgesBegun.Load(), cl.hedgesWon.Load(), third.Reads.Load(); b != 2*w || w != breaker.MaxLost || n != w {
		t.Errorf("%d hedges begun, %d won, %d reads of the third worker", b, w, n)
	}
	third.FailWith(nil)
	checkLeftAlone(t, cl, f, workertest.BytesOf(ticket))
}

// TestSilentWorkersAreLeft: whom nothing is heard of any more does not hold a
// read, whatever the budget and however many workers are tried for a block.
func TestSilentWorkersAreLeft(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 5)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	const silent = 3
	for n := range silent {
		i := c.owner(ticket, 0, n)
		c.workers[i] = &workertest.Worker{ID: c.workers[i].ID, TCP: blackHole(t)}
	}
	c.announce()
	cl := c.dial(t, func(cfg *Config) { cfg.Owners, cfg.HedgeShare = 2, 0 })
	cl.hedges.overdrawn.Store(maxSavedHedges)
	neverSlow(t, cl, c.workers[c.owner(ticket, 0, silent)], c.workers[c.owner(ticket, 0, silent+1)])
	f := open(t, cl, "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	if b, w := cl.hedgesBegun.Load(), cl.hedgesWon.Load(); b != silent || w != 1 {
		t.Errorf("%d hedges begun, %d won, want %d and 1", b, w, silent)
	}
}

// firstOnly takes connections and carries the first one to an address, and none
// of the others anywhere.
func firstOnly(t *testing.T, to string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	var open []net.Conn
	t.Cleanup(func() {
		ln.Close()
		mu.Lock()
		for _, c := range open {
			c.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	wg.Go(func() {
		for n := 0; ; n++ {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			conns := []net.Conn{near}
			if n == 0 {
				far, err := net.Dial("tcp", to)
				if err != nil {
					t.Error(err)
					return
				}
				conns = append(conns, far)
				wg.Go(func() { _, _ = io.Copy(far, near) })
				wg.Go(func() { _, _ = io.Copy(near, far) })
			}
			mu.Lock()
			open = append(open, conns...)
			mu.Unlock()
		}
	})
	return ln.Addr().String()
}

// TestOthersAreAskedAnew: when all but a silent worker have failed, the read
// does not stay with that one.
func TestOthersAreAskedAnew(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	i := c.owner(ticket, 0, 0)
	frozen := &workertest.Worker{ID: c.workers[i].ID, Handler: &stuck{release: make(chan struct{})}}
	frozen.Serve(t, "", "")
	frozen.TCP = firstOnly(t, frozen.TCP)
	c.workers[i] = frozen
	for n := 1; n < 3; n++ {
		var failed atomic.Bool
		c.workers[c.owner(ticket, 0, n)].FailWith(func(*block.Ticket, block.Extent) error {
			if failed.CompareAndSwap(false, true) {
				return errs.E(errs.Unavailable, "", "", nil)
			}
			return nil
		})
	}
	c.announce()
	cl := c.dial(t, hedging, func(cfg *Config) { cfg.TCPConnections, cfg.ReadTimeout = 1, time.Hour })
	check(t, open(t, cl, "/x"), workertest.BytesOf(ticket), 0, 1<<20)
}

// TestFirstFailsWhileOthersAreAsked: the read goes on at them.
func TestFirstFailsWhileOthersAreAsked(t *testing.T) {
	s, other, cl, ticket := stuckCluster(t)
	began, hold := make(chan struct{}), make(chan struct{})
	asked := sync.OnceFunc(func() { close(began) })
	other.FailWith(func(*block.Ticket, block.Extent) error {
		asked()
		<-hold
		return nil
	})
	s.fail = errs.E(errs.Unavailable, "", "", nil)
	go func() {
		<-began
		close(s.release)
		must.Poll(func() bool { return s.ended.Load() > 0 })
		close(hold)
	}()
	f := open(t, cl, "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
	if b, w := cl.hedgesBegun.Load(), cl.hedgesWon.Load(); b != 1 || w != 1 {
		t.Errorf("%d hedges begun, %d won", b, w)
	}
}

func TestBudget(t *testing.T) {
	b := newBudget(0.05)
	spent := func() (n int) {
		for b.spend() {
			n++
		}
		return n
	}
	if n := spent(); n != maxSavedHedges {
		t.Errorf("%d at the start, want %d", n, maxSavedHedges)
	}
	for range 100 {
		b.earn()
	}
	if n := spent(); n != 5 {
		t.Errorf("%d after 100 reads, want 5", n)
	}
	for range 100_000 {
		b.earn()
	}
	if n := spent(); n != maxSavedHedges {
		t.Errorf("%d after very many reads, want %d", n, maxSavedHedges)
	}
	if newBudget(0).spend() {
		t.Error("a hedge where there are none")
	}
	for range maxSavedHedges {
		if !b.overdraw() {
			t.Error("too few are helped")
		}
	}
	if b.overdraw() {
		t.Error("too many are helped")
	}
	b.repay()
	if !b.overdraw() {
		t.Error("nobody is helped any more")
	}
}

func TestHistory(t *testing.T) {
	random := testmode.Rand(t)
	var h history
	small, large := 1000, 1<<20
	if d := h.hedgeDelay(small); d != defaultHedgeDelay {
		t.Errorf("slow at %v before anything is known", d)
	}
	for range historyLength {
		h.note(small, time.Duration(random.Int64N(int64(time.Second))))
	}
	if d := h.hedgeDelay(small); d < 900*time.Millisecond || d > 1250*time.Millisecond {
		t.Errorf("slow at %v, where 5 %% take 0.95 s and more", d)
	}
	if d := h.hedgeDelay(large); d != defaultHedgeDelay {
		t.Errorf("large reads are slow at %v", d)
	}
	for range 10 * historyLength { // what was long ago counts no more
		h.note(small, time.Millisecond)
	}
	if d := h.hedgeDelay(small); d != minHedgeDelay {
		t.Errorf("slow at %v, where all take 1 ms", d)
	}
	for range minSamples {
		h.note(large, time.Hour)
	}
	if d := h.hedgeDelay(large); d != maxHedgeDelay {
		t.Errorf("slow at %v, where all take an hour", d)
	}
}

func TestHistoryRanges(t *testing.T) {
	random := testmode.Rand(t)
	var ends []time.Duration
	for i := range historyBuckets {
		ends = append(ends, endOf(i))
	}
	if !slices.IsSorted(ends) {
		t.Errorf("ranges are not in order: %v", ends)
	}
	for range 10_000 {
		d := time.Duration(random.Int64N(int64(30 * time.Second)))
		i := bucketOf(d)
		if d >= endOf(i) || i > 0 && d < endOf(i-1) {
			t.Errorf("%v is in range %d, which ends at %v", d, i, endOf(i))
		}
	}
	for _, d := range []time.Duration{-1, 0, 1<<63 - 1} {
		if i := bucketOf(d); i < 0 || i >= historyBuckets {
			t.Errorf("%v is in range %d", d, i)
		}
	}
}

func TestOneStallIsOneLoss(t *testing.T) {
	for name, c := range map[string]struct {
		apart                    int64
		inTurn, otherFiles, trip bool
	}{
		"the kernel's read-ahead": {apart: 512 << 10},
		"distant reads":           {apart: PieceSize, trip: true},
		"one after the other":     {inTurn: true, trip: true},
		"different files":         {otherFiles: true, trip: true},
	} {
		v := hedgedRead{f: &Reader{}, from: &Worker{}, began: time.Now().Add(-minHedgeDelay)}
		for range breaker.MaxLost {
			v.lost()
			v.off += c.apart
			if c.inTurn {
				v.began = time.Now()
			}
			if c.otherFiles {
				v.f = &Reader{}
			}
		}
		if open := v.from.breaker.IsOpen(); open != c.trip {
			t.Errorf("%s: circuit breaker open: %v", name, open)
		}
	}
}
