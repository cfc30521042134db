package route

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/retry"
)

// member is what the masters say about a worker.
type member struct {
	id     block.WorkerID
	data   string // TCP address of its data plane
	unix   string // path of its socket, on the host that has bootID
	bootID string
	state  string // "live", "suspect", "lost", "draining"
	here   bool   // it is on this host, and its socket can be seen
	// badDisk says that the disk for its drafts of native files hangs or fails.
	badDisk bool
	// handsOver says that its disks are full. It passes on the drafts that need more space.
	handsOver bool
	// replica says that it is to keep a replica of what it is asked for.
	replica bool
	// optional says that it keeps this host's copy of the file, and may decline to.
	optional bool
}

// healthy reports whether the masters expect the worker to answer.
func (w *member) healthy() bool { return w.state != "lost" && w.state != "suspect" }

// rank orders workers by how likely they are to answer; 0 is best.
func (w *member) rank(tripped func(block.WorkerID) bool) int {
	r := 0
	if !w.healthy() {
		r++
	}
	if tripped(w.id) {
		r += 2
	}
	return r
}

// membership is one version of the list of workers. It is immutable, but for its cache.
type membership struct {
	clusterID string
	placement block.Placement
	members   map[block.WorkerID]member
	hot       map[block.Key]int // how many workers serve each hot unit of placement
	hotUntil  time.Time         // when hot expires

	hosts                 map[string]bool // the boot IDs of the members
	leastWeight           uint64          // in the placement
	anyHere, anyElsewhere bool            // where there are workers

	// rankings are those of the latest units. One read needs its own several times, and each costs a hash of every worker.
	rankings [256]atomic.Pointer[ranking]
}

// ranking has all owners of a unit of placement, the best first.
type ranking struct {
	unit block.Key
	ids  []block.WorkerID
}

// best is block.Placement.Owners, whose result must not be changed.
func (m *membership) best(k block.Key, length int64, n int) []block.WorkerID {
	unit := m.placement.Unit(k, length)
	place := &m.rankings[unit.File[len(unit.File)-1]^byte(unit.Index)]
	r := place.Load()
	if r == nil || r.unit != unit {
		r = &ranking{unit, m.placement.Owners(k, length, len(m.placement.Workers))}
		place.Store(r)
	}
	return slices.Clip(r.ids[:min(n, len(r.ids))])
}

func membershipOf(m *api.Membership) *membership {
	out := &membership{clusterID: m.GetClusterId(), members: make(map[block.WorkerID]member, len(m.GetWorkers())), hosts: make(map[string]bool)}
	p := m.GetPlacement()
	out.placement.Epoch, out.placement.WholeFileLimit = p.GetEpoch(), p.GetWholeFileLimit()
	for i, w := range p.GetWorkers() {
		if i == 0 || w.GetWeight() < out.leastWeight {
			out.leastWeight = w.GetWeight()
		}
		out.placement.Workers = append(out.placement.Workers, block.PlacedWorker{ID: block.WorkerID(w.GetId()), Weight: w.GetWeight()})
	}
	out.hot, out.hotUntil = hotOf(m.GetHot()), time.Now().Add(time.Duration(m.GetHotValidMs())*time.Millisecond)
	for _, w := range m.GetWorkers() {
		a := w.GetAddresses()
		id := block.WorkerID(w.GetId())
		out.hosts[a.GetBootId()] = true
		out.members[id] = member{
			id: id, data: a.GetData(), unix: a.GetUnixSocket(), bootID: a.GetBootId(), state: w.GetState(),
			badDisk: w.GetWrites().GetDiskFault() != "", handsOver: w.GetWrites().GetHandsOver(),
		}
	}
	return out
}

// lacksDisk reports whether a worker is a last resort for new drafts.
func (m *membership) lacksDisk(id block.WorkerID) bool {
	return m.members[id].badDisk || m.members[id].handsOver
}

// takesDrafts reports whether drafts may stay with a worker, or move to it.
func (m *membership) takesDrafts(id block.WorkerID) bool {
	return m.members[id].state == "live" && !m.members[id].badDisk
}

// find marks the workers of this host, once for all open files.
func (m *membership) find(local func(*member) bool) {
	for id, w := range m.members {
		if w.here = local(&w); w.here {
			m.members[id], m.anyHere = w, true
		} else {
			m.anyElsewhere = true
		}
	}
}

// owners returns the workers to ask for a block, best first: its owners in the order of
// placement, the healthy ones before the others. With keep, the worker that keeps this host's copy of
// the file comes before them all.
func (m *membership) owners(k block.Key, length int64, n int, tripped func(block.WorkerID) bool, keep bool) []member {
	list := make([]member, 0, n+1)
	for _, id := range m.best(k, length, n) {
		if w, ok := m.members[id]; ok {
			list = append(list, w)
		}
	}
	slices.SortStableFunc(list, func(a, b member) int { return a.rank(tripped) - b.rank(tripped) })
	if keep {
		return m.withKeeper(list, k, length, tripped)
	}
	return list
}

// members follows the membership through a stream from a master.
type members struct {
	masters Masters
	local   func(*member) bool
	log     *slog.Logger
	changed func(*membership) // called with each version, one at a time

	kick chan struct{} // cuts the pause between two streams short

	mu   sync.Mutex
	cur  *membership
	news chan struct{} // closed at the next version
}

func newMembers(m Masters, local func(*member) bool, log *slog.Logger, changed func(*membership)) *members {
	return &members{masters: m, local: local, log: log, changed: changed, kick: make(chan struct{}, 1), news: make(chan struct{})}
}

// now returns the version that is known, nil before the first, and a channel
// that is closed when there is a newer one.
func (m *members) now() (*membership, <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cur, m.news
}

// wait returns the membership, and waits for the first one until ctx ends.
func (m *members) wait(ctx context.Context) (*membership, <-chan struct{}, error) {
	for {
		cur, news := m.now()
		if cur != nil {
			return cur, news, nil
		}
		select {
		case m.kick <- struct{}{}:
		default:
		}
		select {
		case <-news:
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return nil, nil, errs.E(errs.Canceled, "", "", ctx.Err())
			}
			return nil, nil, errs.E(errs.Unavailable, "", "", errors.New("no master told which workers there are"))
		}
	}
}

// run follows until ctx ends.
func (m *members) run(ctx context.Context) {
	var backoff retry.Backoff
	for {
		err := m.masters.WatchMembership(ctx, func(msg *api.Membership) {
			backoff.Reset()
			v := membershipOf(msg)
			v.find(m.local)
			m.take(v)
		})
		if ctx.Err() != nil {
			return
		}
		m.log.LogAttrs(ctx, slog.LevelDebug, "membership stream ended", slog.Any("error", err))
		backoff.Wait(ctx, m.kick)
	}
}

// take accepts a version, unless it is an older one from a master that lags behind.
func (m *members) take(v *membership) {
	m.mu.Lock()
	if m.cur != nil && m.cur.clusterID == v.clusterID && v.placement.Epoch < m.cur.placement.Epoch {
		m.mu.Unlock()
		return
	}
	m.cur = v
	close(m.news)
	m.news = make(chan struct{})
	m.mu.Unlock()
	m.changed(v)
}
