package cacheworker

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/must"
	"millrace/internal/size"
)

// pair is a worker that may have what another one, with an under-store of the
// same files, is asked for.
type pair struct {
	*rig
	other  *rig
	master *reporttest.Master
}

func newPair(t *testing.T) *pair {
	t.Helper()
	return newPairWith(t, time.Minute) // so that a busy machine makes no difference
}

func newPairWith(t *testing.T, timeout time.Duration) *pair {
	t.Helper()
	return newPairOf(t, timeout, rigOptions{})
}

func newPairOf(t *testing.T, timeout time.Duration, o rigOptions) *pair {
	t.Helper()
	m := reporttest.NewMaster()
	addr := reporttest.Serve(t, m)
	p := &pair{other: newRig(t, rigOptions{masters: []string{addr}}), master: m}
	o.masters, o.cfg = []string{addr}, func(c *Config) { c.PeerTimeout = size.Duration(timeout) }
	p.rig = newRig(t, o)
	m.Set(func() { m.Holders = []*api.Holder{p.other.holder()} })
	return p
}

// holder is the worker as masters name it.
func (r *rig) holder() *api.Holder {
	return &api.Holder{Id: string(r.w.ID()), Addresses: &api.WorkerAddresses{Data: r.w.deps.Data.Addr().String(), Grpc: r.w.addresses.GetGrpc()}}
}

// put makes a file that both under-stores have.
func (p *pair) put(path string, length int64) *block.Ticket {
	p.other.store.put(path, "v1", length)
	return p.store.put(path, "v1", length)
}

// had checks how many requests to the other worker ended in each way. They are
// counted when they have, which a reader does not wait for.
func (p *pair) had(served, missing, failed int64) {
	p.t.Helper()
	c := p.w.counters
	ended := func() int64 {
		return c.origins.PeerServed.Load() + c.origins.PeerMissing.Load() + c.origins.PeerFailed.Load()
	}
	must.Eventually(p.t, "the end of all requests to the other worker", func() bool { return ended() >= served+missing+failed })
	if s, m, f := c.origins.PeerServed.Load(), c.origins.PeerMissing.Load(), c.origins.PeerFailed.Load(); s != served || m != missing || f != failed {
		p.t.Errorf("requests to the other worker: %d served, %d missing, %d failed; want %d, %d, %d", s, m, f, served, missing, failed)
	}
}

// TestPeerHasIt reads what another worker has: the under-store is not asked.
func TestPeerHasIt(t *testing.T) {
	t.Parallel()
	for _, length := range []int64{1, block.PageSize, 3*mib + 777, 12 * mib} {
		t.Run(fmt.Sprint(length), func(t *testing.T) {
			p := newPair(t)
			tk := p.put("f", length)
			p.other.mustRead(tk, tk.Geometry().Whole())
			p.mustRead(tk, tk.Geometry().Whole())
			p.fetched(0, 0)
			mine, others := p.w.counters, p.other.w.counters
			must.Eventually(t, "the count of what the other worker sent", func() bool { // it is counted behind its last byte
				return mine.origins.PeerBytes.Load() == length && others.peerSent.Load() == length
			})
			if n := others.bytesServed.Load(); n != length {
				t.Errorf("the other worker served %d bytes, want %d", n, length)
			}
			p.mustRead(tk, tk.Geometry().Whole())
			if _, n := p.tier.Cached(tk.FileID); n != length {
				t.Errorf("%d bytes are kept, want %d", n, length)
			}
		})
	}
}

// TestPeerHasNothing is a false hint: it costs one quick no, and who is asked
// asks nobody in turn.
func TestPeerHasNothing(t *testing.T) {
	p := newPair(t)
	p.master.Set(func() { p.master.Holders = []*api.Holder{p.holder(), p.other.holder()} })
	tk := p.put("f", block.PageSize)
	p.mustRead(tk, tk.Geometry().Whole())
	p.fetched(1, tk.Length)
	p.had(0, 1, 0)
	p.other.fetched(0, 0)
	p.master.Set(func() {
		for _, in := range p.master.Finds {
			if in.GetWorkerId() != string(p.w.ID()) {
				t.Errorf("worker %s, which was asked for what it has, asked who has it", in.GetWorkerId())
			}
		}
	})
	q := p.put("g", block.PageSize) // it is not avoided for that
	p.mustRead(q, q.Geometry().Whole())
	p.had(0, 2, 0)
}

// TestPeerHasPart has the first pages from the other worker and the rest from
// the under-store, each once.
func TestPeerHasPart(t *testing.T) {
	p := newPair(t)
	tk := p.put("f", 3*mib)
	head := tk.Geometry().PagesExtent(0, 4) // a chunk of what is asked at a time
	p.other.mustRead(tk, head)
	p.mustRead(tk, tk.Geometry().Whole())
	p.fetched(-1, tk.Length-head.Length)
	if n := p.w.counters.origins.PeerBytes.Load(); n != head.Length {
		t.Errorf("%d bytes came from the other worker, want %d", n, head.Length)
	}
}

// TestPeerIsDamaged: bytes that are wrong on the other worker's disk are
// neither served nor kept.
func TestPeerIsDamaged(t *testing.T) {
	p := newPair(t)
	tk := p.put("f", 3*mib)
	const at = 2*mib + 100
	p.other.mustRead(tk, tk.Geometry().Whole())
	damage(t, p.other.dir, p.other.store.data("f")[at:at+64])
	p.mustRead(tk, tk.Geometry().Whole()) // checks the bytes
	if _, n := p.store.fetched(); n == 0 || n > tk.Length/2 {
		t.Errorf("%d bytes were fetched for one damaged page", n)
	}
}

// TestPeerIsGone goes to the under-store at once, and does not ask the other
// worker again for a while.
func TestPeerIsGone(t *testing.T) {
	p := newPair(t)
	tk := p.put("f", 5*mib)
	p.other.stop()
	p.mustRead(tk, tk.Geometry().Whole())
	p.fetched(-1, tk.Length)
	p.otherIsAvoided()
}

// otherIsAvoided checks that many do not ask the other worker at once.
func (p *pair) otherIsAvoided() {
	p.t.Helper()
	b := p.w.peers.Breaker(p.other.w.ID())
	b.Allow() // perhaps the pause is over by now, and this is the one that may
	if b.Allow() {
		p.t.Error("the worker is asked again at once")
	}
}

// TestPeerIsFrozen waits for a worker that accepts and says nothing no longer
// than it is told to, and then not for a while.
func TestPeerIsFrozen(t *testing.T) {
	p := newPairWith(t, 200*time.Millisecond)
	l := listen(t, "tcp", "127.0.0.1:0")
	var accepted atomic.Int32
	var conns []net.Conn
	var g sync.WaitGroup
	g.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			accepted.Add(1)
			conns = append(conns, c)
		}
	})
	defer func() {
		l.Close()
		g.Wait()
		for _, c := range conns {
			c.Close()
		}
	}()
	frozen := p.other.holder()
	frozen.Addresses.Data = l.Addr().String()
	p.master.Set(func() { p.master.Holders = []*api.Holder{frozen} })
	for i := 0; accepted.Load() == 0; i++ { // the question may not be answered in time either
		tk := p.put(fmt.Sprint("f", i), mib)
		p.mustRead(tk, tk.Geometry().Whole())
		p.fetched(-1, mib)
	}
	p.otherIsAvoided()
}

// TestPeerWithoutRoom: without space here the other worker serves what it has,
// and the under-store the rest, unkept.
func TestPeerWithoutRoom(t *testing.T) {
	m := reporttest.NewMaster()
	addr := reporttest.Serve(t, m)
	patient := func(c *Config) { c.PeerTimeout = size.Duration(time.Minute) }
	other, r := newRig(t, rigOptions{}), newRig(t, rigOptions{masters: []string{addr}, capacity: 4 * mib, cfg: patient})
	m.Set(func() { m.Holders = []*api.Holder{other.holder()} })
	other.store.put("big", "v1", 12*mib)
	tk := r.store.put("big", "v1", 12*mib)
	half := block.Extent{Length: 6 * mib}
	other.mustRead(tk, half)
	r.mustRead(tk, half)
	if gets, n := r.store.fetched(); gets != 0 {
		t.Errorf("%d requests to the under-store, %d bytes, for what the other worker has", gets, n)
	}
	r.mustRead(tk, tk.Geometry().Whole())
	if _, n := r.store.fetched(); n != 6*mib {
		t.Errorf("%d bytes came from the under-store, want those that the other worker does not have", n)
	}
}
