package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
)

func open(t *testing.T, c *Client, p string) *File {
	t.Helper()
	f, err := c.Open(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestReadAt(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 20<<20+77, 4<<20, time.Time{})
	want := workertest.BytesOf(ticket)
	f := open(t, c.dial(t), "/x")
	if f.Size() != ticket.Length || f.Entry().Path != "/x" {
		t.Error(f.Size(), f.Entry())
	}
	for _, r := range [][2]int64{
		{0, 1},
		{0, int64(len(want))},
		{0, int64(len(want)) + 1},
		{int64(len(want)) - 1, 1},
		{int64(len(want)) - 1, 2},
		{block.PageSize - 1, 2},
		{3, 15 << 20},
		{4<<20 - 1, 4<<20 + 2},
	} {
		check(t, f, want, r[0], r[1])
	}
	if n, err := f.ReadAt(make([]byte, 1), f.Size()); n != 0 || !errors.Is(err, io.EOF) {
		t.Error(n, err)
	}
	if n, err := f.ReadAt(nil, f.Size()); n != 0 || err != nil {
		t.Error(n, err)
	}
	if _, err := f.ReadAt(make([]byte, 1), -1); !errors.Is(err, errs.Invalid) {
		t.Error(err)
	}
	whole, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<62))
	if err != nil || !bytes.Equal(whole, want) {
		t.Error(len(whole), err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
	if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, fs.ErrClosed) {
		t.Error(err)
	}
}

func TestReadersInParallel(t *testing.T) {
	c := newCluster(t, 3)
	c.master.tell(func(m *api.Membership) { m.Placement.WholeFileLimit = 1 << 20 })
	ticket := c.master.addFile("/x", "1", 13<<20+5, 1<<20, time.Time{})
	want := workertest.BytesOf(ticket)
	f := open(t, c.dial(t), "/x")
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(7, uint64(g)))
			for range 12 {
				off := rnd.Int64N(ticket.Length)
				check(t, f, want, off, rnd.Int64N(min(3<<20, ticket.Length-off)))
			}
		})
	}
	wg.Wait()
	for _, w := range c.workers {
		if w.Reads.Load() == 0 {
			t.Errorf("%s was never asked: blocks do not spread", w.ID)
		}
	}
}

func TestKnownEntryNeedsNoMaster(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Now().Add(time.Hour))
	cl := c.dial(t)
	e, err := cl.Stat(t.Context(), "/x", StatOptions{WithTicket: true})
	if err != nil {
		t.Fatal(err)
	}
	asked := c.master.calls.Load()
	for range 5 {
		f, err := cl.OpenEntry(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		check(t, f, workertest.BytesOf(ticket), 0, 100)
		f.Close()
	}
	if n := c.master.calls.Load() - asked; n != 0 {
		t.Errorf("%d calls to the master", n)
	}
	if n := c.workers[0].Opens.Load(); n != 1 { // a small file stays on one connection
		t.Errorf("registered %d times", n)
	}
	// Open by path: within the answer's validity the master is asked once.
	for range 3 {
		open(t, cl, "/x").Close()
	}
	if n := c.master.calls.Load() - asked; n != 1 {
		t.Errorf("%d calls to the master", n)
	}
}

func TestOpenRefuses(t *testing.T) {
	c := newCluster(t, 1)
	c.master.addFile("/x", "2", 1<<20, 1<<20, time.Time{})
	c.master.set(func() {
		c.master.files["/d"] = &api.Entry{Path: []byte("/d"), Type: api.FileType_FILE_TYPE_DIR}
	})
	cl := c.dial(t)
	if _, err := cl.Open(t.Context(), "/d"); !errors.Is(err, errs.IsDir) {
		t.Error(err)
	}
	if _, err := cl.Open(t.Context(), "/none"); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	other := &Entry{Path: "/x", FileID: block.FileID{1}}
	if _, err := cl.OpenEntry(t.Context(), other); !errors.Is(err, errs.Stale) {
		t.Error(err)
	}
}

func TestErrorsOfTheFileSurface(t *testing.T) {
	c := newCluster(t, 2)
	c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	for kind, want := range map[errs.Kind]errs.Kind{
		errs.Stale: errs.Stale, errs.NotFound: errs.Stale, errs.Permission: errs.Permission,
	} {
		for _, w := range c.workers {
			w.FailWith(func(*block.Ticket, block.Extent) error { return errs.E(kind, "fetch", "", nil) })
		}
		if n, err := f.ReadAtContext(t.Context(), make([]byte, 10), 0); n != 0 || !errors.Is(err, want) {
			t.Errorf("%v: %d, %v", kind, n, err)
		}
	}
}

// A version that a worker found gone is asked about at the under-store, once.
func TestGoneVersionIsLookedAt(t *testing.T) {
	c := newCluster(t, 1)
	c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	cl := c.dial(t)
	f := open(t, cl, "/x")
	c.workers[0].FailWith(func(*block.Ticket, block.Extent) error { return errs.E(errs.Stale, "fetch", "", nil) })
	if _, err := f.ReadAt(make([]byte, 10), 0); !errors.Is(err, errs.Stale) {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := cl.Stat(t.Context(), "/x", StatOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	c.master.mu.Lock()
	defer c.master.mu.Unlock()
	if diff := cmp.Diff([]string{"/x"}, c.master.looks); diff != "" {
		t.Errorf("paths looked at (-want +got):\n%s", diff)
	}
}

func TestReadsWaitForAWorker(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 10)
	addr := c.workers[0].TCP
	c.stops[0]()
	done := make(chan error, 1)
	go func() {
		p := make([]byte, 10)
		_, err := f.ReadAt(p, 0)
		done <- err
	}()
	select {
	case err := <-done:
		t.Fatal("the read did not wait: ", err)
	case <-time.After(200 * time.Millisecond):
	}
	c.workers[0].Serve(t, addr, "") // it is back, and the file is registered anew
	if err := <-done; err != nil {
		t.Error(err)
	}
	check(t, f, workertest.BytesOf(ticket), 0, 1<<20)

	// It may also come back at another address.
	c.stops = nil
	moved := &workertest.Worker{ID: c.workers[0].ID, BootID: "elsewhere"}
	moved.Serve(t, "", "")
	c.workers[0] = moved
	c.announce()
	for moved.Reads.Load() == 0 {
		check(t, f, workertest.BytesOf(ticket), 0, 10)
	}
}

func TestReadsGiveUp(t *testing.T) {
	c := newCluster(t, 1)
	c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	cl := c.dial(t, func(c *Config) { c.ReadRetryFor = size.Duration(300 * time.Millisecond) })
	f := open(t, cl, "/x")
	c.stops[0]()
	if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, errs.Unavailable) {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.ReadAtContext(ctx, make([]byte, 1), 0); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	// No worker at all.
	c.workers = nil
	c.announce()
	if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, errs.Unavailable) {
		t.Error(err)
	}
}

func TestSameHostUsesTheSocket(t *testing.T) {
	boot := (&Config{}).hostID()
	if boot == "" {
		t.Skip("SKIPPED, NOT TESTED: no boot ID")
	}
	c := newCluster(t, 0)
	w := &workertest.Worker{ID: "w", BootID: boot}
	stop := w.Serve(t, "", socketPath(t))
	tcp := w.TCP
	w.TCP = "127.0.0.1:1" // nobody is there
	c.workers = []*workertest.Worker{w}
	c.announce()
	ticket := c.master.addFile("/x", "1", 1<<20, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	check(t, f, workertest.BytesOf(ticket), 0, 1000)

	// Without the socket's file, as in a container, it is TCP.
	stop()
	w.Serve(t, tcp, "")
	w.Unix = "/nonexistent/socket"
	c.announce()
	f2 := open(t, c.dial(t), "/x")
	check(t, f2, workertest.BytesOf(ticket), 0, 1000)
}

func TestTicketIsRenewed(t *testing.T) {
	c := newCluster(t, 1)
	soon := time.Now().Add(15 * time.Minute) // half of the time in which tickets are renewed
	ticket := c.master.addFile("/x", "1", 1000, 1<<20, soon)
	f := open(t, c.dial(t), "/x")
	later := time.Now().Add(2 * time.Hour)
	c.master.addFile("/x", "1", 1000, 1<<20, later)
	check(t, f, workertest.BytesOf(ticket), 0, 1000)
	for f.remote.Ticket().Expiry.Before(soon.Add(time.Minute)) {
		time.Sleep(time.Millisecond)
	}
	check(t, f, workertest.BytesOf(ticket), 0, 1000)
	if n := c.master.calls.Load(); n != 2 {
		t.Errorf("%d calls to the master", n)
	}
}

func TestIdleHandlesAreBounded(t *testing.T) {
	c := newCluster(t, 1)
	cl := c.dial(t, func(c *Config) { c.IdleHandles, c.TCPConnections = 3, 1 })
	var files []*File
	for i := range 10 {
		p := fmt.Sprint("/f", i)
		ticket := c.master.addFile(p, "1", 1000, 1<<20, time.Time{})
		f := open(t, cl, p)
		files = append(files, f)
		check(t, f, workertest.BytesOf(ticket), 0, 1000)
	}
	w := c.workers[0]
	for w.Closes.Load() < 7 {
		time.Sleep(time.Millisecond)
	}
	if w.Opens.Load() != 10 || w.Closes.Load() != 7 {
		t.Errorf("%d opens, %d closes", w.Opens.Load(), w.Closes.Load())
	}
	check(t, files[9], workertest.BytesOf(files[9].remote.Ticket()), 0, 10)
	if w.Opens.Load() != 10 {
		t.Error("an idle handle was not used again")
	}
	check(t, files[0], workertest.BytesOf(files[0].remote.Ticket()), 0, 10) // and one that was closed opens again
}

func TestFirstReadWaitsForTheMembership(t *testing.T) {
	c := newCluster(t, 1)
	ticket := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	addr := c.master.addr
	late := newFakeMaster()
	late.membership, late.files = c.master.membership, c.master.files
	cl := dial(t, []string{"127.0.0.1:1", addr})
	check(t, open(t, cl, "/x"), workertest.BytesOf(ticket), 0, 1000)
}

func TestMembershipIsFollowedOverMasters(t *testing.T) {
	first := newFakeMaster()
	stop := first.serve(t, "127.0.0.1:0")
	cl := dial(t, []string{first.addr})
	grow := func(m *fakeMaster, capacity int64) {
		t.Helper()
		m.tell(func(m *api.Membership) {
			m.Placement.Workers = []*api.PlacedWorker{{Id: "w", Weight: uint64(capacity)}}
		})
		must.Eventually(t, "the next membership", func() bool { return cl.CacheCapacity() == capacity })
	}
	grow(first, 1)
	grow(first, 2)
	stop()
	second := newFakeMaster()
	second.membership = first.membership
	second.serve(t, first.addr)
	grow(second, 3)
}

// TestRefusedTicketIsRenewedOnce has a worker whose clock says that a ticket
// is over which by ours is not.
func TestRefusedTicketIsRenewedOnce(t *testing.T) {
	c := newCluster(t, 1)
	end := time.Now().Add(2 * time.Hour)
	old := c.master.addFile("/x", "1", 1000, 1<<20, end)
	cl := c.dial(t)
	f := open(t, cl, "/x")
	defer f.Close()
	over := errs.E(errs.Permission, "", "", errors.New("the ticket expired"))
	c.workers[0].FailWith(func(k *block.Ticket, _ block.Extent) error {
		if !k.Expiry.After(old.Expiry) {
			return over
		}
		return nil
	})
	p := make([]byte, 1000)
	// The master gives none that is better: the refusal stands.
	asked, reads := c.master.calls.Load(), c.workers[0].Reads.Load()
	if _, err := f.ReadAt(p, 0); !errors.Is(err, errs.Permission) {
		t.Fatal(err)
	}
	if n := c.master.calls.Load() - asked; n != 1 {
		t.Errorf("the master was asked %d times for a better ticket", n)
	}
	if n := c.workers[0].Reads.Load() - reads; n != 1 {
		t.Errorf("the worker was asked %d times with one ticket", n)
	}
	// It does: the read goes on with that.
	c.master.addFile("/x", "1", 1000, 1<<20, end.Add(time.Hour))
	asked = c.master.calls.Load()
	check(t, f, workertest.BytesOf(old), 0, 1000)
	check(t, f, workertest.BytesOf(old), 0, 1000)
	if n := c.master.calls.Load() - asked; n != 1 {
		t.Errorf("the master was asked %d times", n)
	}
	// Another version is another file.
	c.workers[0].FailWith(func(*block.Ticket, block.Extent) error { return over })
	c.master.addFile("/x", "2", 1000, 1<<20, end.Add(3*time.Hour))
	if _, err := f.ReadAt(p, 0); !errors.Is(err, errs.Permission) {
		t.Fatal(err)
	}
}

// TestOneWorkerIsRefused: where the under-store refuses a file to one worker alone,
// or does not show it, others serve, each being asked once.
func TestOneWorkerIsRefused(t *testing.T) {
	for _, tc := range []struct {
		kind, end errs.Kind
		expiry    time.Time
	}{
		{errs.Permission, errs.Permission, time.Time{}},
		{errs.Permission, errs.Permission, time.Now().Add(time.Hour)},
		{errs.NotFound, errs.Stale, time.Now().Add(time.Hour)},
	} {
		t.Run(fmt.Sprint(tc.kind, tc.expiry.IsZero()), func(t *testing.T) {
			c := newCluster(t, 3)
			tk := c.master.addFile("/x", "1", 1000, 1<<20, tc.expiry)
			f := open(t, c.dial(t, func(c *Config) { c.HedgeThreshold = size.Duration(time.Hour) }), "/x") // a hedge would ask a worker once more
			defer f.Close()
			refuse := func(*block.Ticket, block.Extent) error {
				return errs.E(tc.kind, "", "", errors.New("the key is unknown"))
			}
			for i := range c.workers { // the owner among them
				c.workers[i].FailWith(refuse)
				check(t, f, workertest.BytesOf(tk), 0, 1000)
				c.workers[i].FailWith(nil)
			}
			var before, after int64
			for _, w := range c.workers {
				w.FailWith(refuse)
				before += w.Reads.Load()
			}
			if _, err := f.ReadAt(make([]byte, 10), 0); !errors.Is(err, tc.end) {
				t.Errorf("when all are refused: %v", err)
			}
			for _, w := range c.workers {
				after += w.Reads.Load()
			}
			if after-before != 3 {
				t.Errorf("%d workers were asked, want each once", after-before)
			}
		})
	}
}

// TestPermissionWithoutExpiry checks that the under-store's refusal is not
// taken for that of a ticket which never ends.
func TestPermissionWithoutExpiry(t *testing.T) {
	c := newCluster(t, 1)
	c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	f := open(t, c.dial(t), "/x")
	defer f.Close()
	c.workers[0].FailWith(func(*block.Ticket, block.Extent) error { return errs.E(errs.Permission, "", "", nil) })
	asked := c.master.calls.Load()
	if _, err := f.ReadAt(make([]byte, 10), 0); !errors.Is(err, errs.Permission) {
		t.Fatal(err)
	}
	if n := c.master.calls.Load() - asked; n != 0 {
		t.Errorf("the master was asked %d times", n)
	}
}

// What a user reads of a failed read: the path, the cause, what to do; and
// nothing of sockets.
func TestMessages(t *testing.T) {
	cl, w := newLocalCluster(t)
	cl.master.addFile("/dir/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t, func(c *Config) { c.ReadRetryFor = size.Duration(200 * time.Millisecond) })
	f, err := c.Open(t.Context(), "/dir/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	patient := open(t, cl.dial(t), "/dir/a")
	defer patient.Close()
	p := make([]byte, 100)
	for kind, want := range map[errs.Kind]string{
		errs.NotFound:    "read /dir/a: get s3://b/a: the store says so (do that) (it has changed or was deleted since it was opened: open it again)",
		errs.Permission:  "read /dir/a: get s3://b/a: the store says so (do that)",
		errs.Unavailable: "read /dir/a: from worker w0: get s3://b/a: the store says so (do that)",
	} {
		w.FailWith(func(*block.Ticket, block.Extent) error {
			return errs.E(kind, "get", "s3://b/a", errors.New("the store says so")).WithHint("do that")
		})
		from := patient
		if kind == errs.Unavailable { // only this one is repeated until the time is up
			from = f
		}
		if _, err := from.ReadAt(p, 0); err == nil || err.Error() != want {
			t.Errorf("%v:\n%v, want\n%s", kind, err, want)
		}
	}
	cl.stops[0]()
	_, err = f.ReadAt(p, 0)
	if err == nil || strings.Contains(err.Error(), w.Unix) || !strings.HasPrefix(err.Error(), "read /dir/a: from worker w0: ") || !strings.Contains(err.Error(), "is the worker running?") {
		t.Errorf("a worker that is gone: %v", err)
	}
}
