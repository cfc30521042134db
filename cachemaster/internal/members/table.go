package members

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
)

// The states of a worker. A live one that drains is reported as Draining.
const (
	Live     = "live"
	Suspect  = "suspect"
	Lost     = "lost"
	Draining = "draining"
)

// Config tunes a Table. The fields are explained at cachemaster.Config.
type Config struct {
	SuspectAfter, LostAfter, ClientTTL, HotHold time.Duration
	WholeFileLimit, HotRate                     int64
	HotReplicas, MaxClients                     int
}

// Table is what this master hears of the registered workers and of
// clients. All of it is in memory; the registry itself is replicated. It is
// safe for concurrent use.
type Table struct {
	cfg    Config
	now    func() time.Time
	state  func() *fsm.State
	blocks *blockmap.Map

	// Changed is notified when what clients are told of the workers may have changed.
	Changed *await.Broadcast

	took *await.Broadcast // a worker has another mount table than before
	hot  *hotBlocks

	mu      sync.Mutex
	members map[string]*member
	clients map[string]*Client
	hearing bool // a heartbeat has come since this master's start

	activity activity
}

// member is what was heard of one registered worker.
type member struct {
	heard          time.Time // the last heartbeat, or when this master first saw it in the registry
	epoch          uint64    // 0: no heartbeat yet
	left           bool      // the process of that epoch has said that it leaves
	due            time.Time // of its first heartbeat, if it was registered before this master heard any
	addresses      *api.WorkerAddresses
	tiers          []*api.Tier
	writes         *api.WorkerWrites
	counters       *api.Counters
	mountsVersion  uint64
	placementEpoch uint64
	hottest        []heatOf
	ufsErrors      []*api.UFSTrouble
	build          *api.Build // nil: none was heard of
	security       *api.MemberSecurity
	state          string // as watchers were told
	rival          rival
	// succeeded is the epoch of the last process that was taken to have restarted. If it goes on, noRestart is that of the other.
	succeeded, noRestart uint64

	counted traffic        // what the activity has of its counters
	marks   [2]trafficMark // two earlier values of that, for its rates; the older first
}

// NewTable returns an empty table. It drops the blocks of lost workers from the block map.
func NewTable(cfg Config, now func() time.Time, state func() *fsm.State, blocks *blockmap.Map) *Table {
	return &Table{
		cfg: cfg, now: now, state: state, blocks: blocks, Changed: await.NewBroadcast(), took: await.NewBroadcast(), hot: newHotBlocks(cfg, now),
		members: make(map[string]*member), clients: make(map[string]*Client), activity: newActivity(now()),
	}
}

// of returns the member for a registered worker. One that was never heard of
// gets its time from now on, as after this master's start. The lock is held.
func (m *Table) of(id string) *member {
	w := m.members[id]
	if w == nil {
		w = &member{heard: m.now()}
		w.state = m.stateOf(w)
		m.members[id] = w
	}
	return w
}

// stateOf computes a worker's state from the silence since its last heartbeat.
func (m *Table) stateOf(w *member) string {
	switch silence := m.now().Sub(w.heard); {
	case silence >= m.cfg.LostAfter:
		return Lost
	case silence >= m.cfg.SuspectAfter, w.epoch == 0:
		return Suspect
	default:
		return Live
	}
}

// stateForClients is stateOf for clients. The first heartbeats reach a master that has just started
// one by one. If it called the later workers suspect meanwhile, clients would turn to the
// earlier ones, and these would fetch again what the others have.
func (m *Table) stateForClients(w *member) string {
	if w.epoch == 0 && m.now().Before(w.due) {
		return Live
	}
	return m.stateOf(w)
}

// Heartbeat takes in a worker's heartbeat that has passed CheckDuplicate, and says what the worker lacks.
func (m *Table) Heartbeat(r *api.HeartbeatRequest) (*api.HeartbeatReply, error) {
	st := m.state()
	reply := &api.HeartbeatReply{ClusterId: st.ClusterID}
	known, ok := st.Workers[r.GetWorkerId()]
	if !ok {
		return reply, nil
	}
	if err := m.noteBuild(r); err != nil {
		return nil, err
	}
	m.hear(r)
	reply.Registered = m.isCurrent(st, known, r)
	reply.NeedFull = m.blocks.NeedFull(block.WorkerID(r.GetWorkerId()), r.GetStartEpoch())
	if r.GetMountsVersion() != st.MountsVersion {
		reply.Mounts = convert.Mounts(st)
	}
	if r.GetRulesVersion() < st.Rules.Version {
		reply.Rules = convert.Rules(st)
	}
	if r.GetPlacementEpoch() != st.PlacementEpoch {
		reply.Placement = convert.Placement(st)
	}
	return reply, nil
}

// noteBuild records a worker's build and its security mode.
func (m *Table) noteBuild(r *api.HeartbeatRequest) error {
	if err := convert.CheckBuild("heartbeat", r.GetWorkerId(), r.GetBuild()); err != nil {
		return err
	}
	m.mu.Lock()
	w := m.of(r.GetWorkerId())
	w.build, w.security = r.GetBuild(), r.GetSecurity()
	m.mu.Unlock()
	return nil
}

// isCurrent reports whether the registry has the current inputs of placement: the
// worker's capacity and the configured whole-file limit. If not, the worker must register
// again with the leader.
func (m *Table) isCurrent(st *fsm.State, known fsm.Worker, r *api.HeartbeatRequest) bool {
	var sum, least int64
	for i, t := range r.GetTiers() {
		sum += t.GetCapacityBytes()
		if i == 0 || t.GetCapacityBytes() < least {
			least = t.GetCapacityBytes()
		}
	}
	if len(r.GetTiers()) > 0 && (sum != known.CapacityBytes || least != known.SmallestDirBytes) {
		return false
	}
	return st.WholeFileLimit == fsm.WholeFileLimit(st.Workers, m.cfg.WholeFileLimit)
}

// expectAll gives every registered worker its time for a first heartbeat. The lock is held.
func (m *Table) expectAll() {
	for id := range m.state().Workers {
		w := m.of(id)
		w.due = m.now().Add(m.cfg.SuspectAfter)
		w.state = m.stateForClients(w)
	}
	m.Changed.Notify()
}

func (m *Table) hear(r *api.HeartbeatRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.hearing {
		m.hearing = true
		m.expectAll()
	}
	w := m.of(r.GetWorkerId())
	if w.left && r.GetStartEpoch() == w.epoch {
		return // it was under way when the worker stopped, and the last one has overtaken it
	}
	changed := !proto.Equal(w.addresses, r.GetAddresses()) || len(w.tiers) != len(r.GetTiers()) ||
		w.writes.GetDiskFault() != r.GetWrites().GetDiskFault() || w.writes.GetHandsOver() != r.GetWrites().GetHandsOver()
	m.countWorker(w, r)
	w.heard, w.epoch = m.now(), max(r.GetStartEpoch(), 1)
	if w.left = r.GetLeaving(); w.left {
		// As if it had been silent; one that comes back is live at once.
		w.heard = w.heard.Add(-m.cfg.SuspectAfter)
	}
	w.addresses, w.tiers, w.writes = r.GetAddresses(), r.GetTiers(), r.GetWrites()
	w.counters, w.hottest = r.GetCounters(), heatsOf(r.GetHottest())
	w.ufsErrors = boundErrors(r.GetUfsTroubles())
	if w.mountsVersion != r.GetMountsVersion() {
		defer m.took.Notify()
	}
	w.mountsVersion, w.placementEpoch = r.GetMountsVersion(), r.GetPlacementEpoch()
	if state := m.stateOf(w); state != w.state {
		w.state, changed = state, true
	}
	if changed {
		m.Changed.Notify()
	}
}

// tick follows the workers' silence: it tells watchers of changed states and
// forgets the blocks of lost workers, and of clients that went away long ago.
func (m *Table) tick() {
	st := m.state()
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := false
	for id := range st.Workers {
		w := m.of(id)
		state := m.stateForClients(w)
		if state == w.state {
			continue
		}
		w.state, changed = state, true
		if state == Lost {
			m.blocks.Drop(block.WorkerID(id))
		}
	}
	for id := range m.members {
		if _, ok := st.Workers[id]; !ok {
			delete(m.members, id)
			m.blocks.Drop(block.WorkerID(id))
			changed = true
		}
	}
	changed = m.updateHot(st) || changed
	for id, c := range m.clients {
		if m.now().Sub(c.Heard) > m.cfg.ClientTTL {
			delete(m.clients, id)
		}
	}
	if changed {
		m.Changed.Notify()
	}
}

// updateHot sums up what live workers said of their hottest blocks, and reports
// whether watchers are to be told which are hot. The lock is held.
func (m *Table) updateHot(st *fsm.State) (tell bool) {
	demand, owners := make(map[block.Key]int64), 0
	for id, reg := range st.Workers {
		if !reg.Draining {
			owners++
		}
		w := m.members[id]
		if w == nil || m.stateOf(w) != Live {
			continue
		}
		for _, h := range w.hottest {
			demand[h.key] += h.rate
		}
	}
	return m.hot.update(demand, owners)
}

// Run ticks until ctx ends.
func (m *Table) Run(ctx context.Context) {
	t := time.NewTicker(min(time.Second, m.cfg.SuspectAfter))
	defer t.Stop()
	for {
		select {
		case <-t.C:
			m.tick()
		case <-ctx.Done():
			return
		}
	}
}
