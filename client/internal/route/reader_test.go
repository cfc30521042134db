package route

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
)

func TestNextOwner(t *testing.T) {
	for _, kind := range []errs.Kind{errs.Unavailable, errs.Corrupt, errs.Throttled, errs.Internal} {
		t.Run(kind.String(), func(t *testing.T) {
			c := newCluster(t, 3)
			ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
			first, second := c.workers[c.owner(ticket, 0, 0)], c.workers[c.owner(ticket, 0, 1)]
			first.FailWith(func(*block.Ticket, block.Extent) error { return errs.E(kind, "read", "", nil) })
			f := open(t, c.dial(t), "/x")
			for range 5 {
				check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
			}
			if a, b := first.Reads.Load(), second.Reads.Load(); a == 0 || b != 5 {
				t.Errorf("%d reads of the first owner, %d of the second", a, b)
			}
		})
	}
}

// TestMoreOwnersAreTried: a read does not stay with owners that fail.
func TestMoreOwnersAreTried(t *testing.T) {
	c := newCluster(t, 4)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	for n := range 3 {
		c.stops[c.owner(ticket, 0, n)]()
	}
	f := open(t, c.dial(t, func(cfg *Config) { cfg.Owners = 1 }), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)
}

// A worker that does not answer is named, also where the time of the attempt
// ends with that of the read.
func TestSilentWorkerIsNamed(t *testing.T) {
	c := newCluster(t, 1)
	c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	silent := make(chan struct{})
	defer close(silent)
	c.workers[0].FailWith(func(*block.Ticket, block.Extent) error {
		<-silent
		return errs.Unavailable
	})
	until := time.Now().Add(50 * time.Millisecond)
	ctx, cancel := context.WithDeadline(t.Context(), until)
	defer cancel()
	err := f.readWithRetries(ctx, until, &Piece{Buf: make([]byte, 10)}, false, nil)
	if !errors.Is(err, errs.Timeout) || !strings.Contains(err.Error(), "no answer within") || !strings.Contains(err.Error(), string(c.workers[0].ID)) {
		t.Error(err)
	}
}

// lateTimer is a context whose timer has not run at its deadline, as on a busy host.
type lateTimer struct {
	context.Context

	deadline time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

func TestTimeoutThatTheWorkerNoticesFirst(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 10)
	until := time.Now().Add(50 * time.Millisecond)
	c.workers[0].FailWith(func(*block.Ticket, block.Extent) error {
		time.Sleep(time.Until(until))
		return context.DeadlineExceeded
	})
	m, _ := f.router.members.now()
	_, err := f.tryFirst(lateTimer{t.Context(), until.Add(-1)}, until, ticket, &Piece{Buf: make([]byte, 10)}, m)
	if !errors.Is(err, errs.Timeout) || !strings.Contains(err.Error(), "no answer within") {
		t.Error(err)
	}
}

func TestCallersTimeoutTripsNoOtherWorker(t *testing.T) {
	c := newCluster(t, 2)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	silent := make(chan struct{})
	defer close(silent)
	for _, w := range c.workers {
		w.FailWith(func(*block.Ticket, block.Extent) error { <-silent; return nil })
	}
	r := c.dial(t)
	f := open(t, r, "/x")
	ctx, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	if err := read(ctx, f, make([]byte, 10), 0); errs.KindOf(err) != errs.Timeout {
		t.Fatal(err)
	}
	if r.workers.tripped(c.workers[c.owner(ticket, 0, 1)].ID) {
		t.Error("the breaker of the second owner is open")
	}
}

func TestSlowWorkerIsPassedOver(t *testing.T) {
	c := newCluster(t, 2)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	release := make(chan struct{})
	defer close(release)
	c.workers[c.owner(ticket, 0, 0)].FailWith(func(*block.Ticket, block.Extent) error { <-release; return nil })
	f := open(t, c.dial(t, func(c *Config) { c.ReadTimeout = 100 * time.Millisecond }), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1000)
}

func TestWrongWorkerAtTheAddress(t *testing.T) {
	c := newCluster(t, 2)
	ticket := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	first, second := c.owner(ticket, 0, 0), c.owner(ticket, 0, 1)
	c.workers[first].TCP = c.workers[second].TCP
	c.announce()
	f := open(t, c.dial(t), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1000)
	if c.workers[second].Reads.Load() != 1 {
		t.Error("the wrong worker was read as the first owner")
	}
}

func TestTicketOfAVersionThatIsGone(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 1000, 1<<20, time.Now().Add(renewBefore/2))
	f := open(t, c.dial(t), "/x")
	c.master.addFile("/x", "2", 1000, 1<<20, time.Now().Add(2*time.Hour))
	check(t, f, workertest.BytesOf(ticket), 0, 1000)
	for !f.replaced.Load() {
		time.Sleep(time.Millisecond)
	}
	check(t, f, workertest.BytesOf(ticket), 0, 1000) // while the old ticket is valid
	past := *f.ticket.Load()
	past.Expiry = time.Now().Add(-time.Hour)
	f.ticket.Store(&past)
	if err := read(t.Context(), f, make([]byte, 1), 0); !errors.Is(err, errs.Stale) {
		t.Error(err)
	}
}

// BenchmarkReadPiece is a read of 4 KiB over TCP, client and fake worker together. With several
// workers it is watched for hedging.
func BenchmarkReadPiece(b *testing.B) {
	for _, workers := range []int{1, 3} {
		b.Run(fmt.Sprint("workers=", workers), func(b *testing.B) {
			c := newCluster(b, workers)
			c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
			f, p := open(b, c.dial(b), "/x"), make([]byte, 4096)
			b.ReportAllocs()
			for b.Loop() {
				if err := read(b.Context(), f, p, 0); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
