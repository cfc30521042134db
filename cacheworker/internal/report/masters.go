// Package report is a worker's link to its masters. For each master, also those that join the
// group later, a reporter registers the worker, sends heartbeats, passes on what the master
// answers, and streams the changes of cached blocks.
//
// Invariants:
//   - The reports of one start epoch to one master are numbered without gaps. After any
//     uncertainty the next report is a full one.
//   - A master that is reachable at two addresses gets reports at one of them.
//   - No call goes to a leader that has refused the worker's mark or its process (standing.go). Each
//     call presents both, so that a leader can refuse the first.
//   - The changes that wait for a master are bounded.
//   - Leaving takes bounded time.
package report

import (
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cacheworker/internal/statefile"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/wait"
	"millrace/tier"
)

// maxMasters bounds the masters that a worker reports to.
const maxMasters = 16

// leaveTimeout bounds the last heartbeat, and the last report.
const leaveTimeout = 2 * time.Second

// Config is what Masters needs.
type Config struct {
	Addresses []string // of the configured masters
	DataDir   string
	Security  security.Transport
	Log       *slog.Logger

	Heartbeat      time.Duration
	Timeout        time.Duration // of one call
	ReportInterval time.Duration // how long changes are gathered
	ReportQueue    int           // how many changed blocks may wait for one master
}

// mastersFile holds, in the data directory, a JSON array of the masters' last known
// addresses. With it a worker finds the group after all its configured masters have left.
const mastersFile = "masters.json"

// Masters are the masters that a worker reports to: the configured ones and those that
// they name, so that a master that joins the group knows the worker before it can lead. It
// is safe for concurrent use.
type Masters struct {
	cfg      Config
	worker   Worker
	standing *standing

	list atomic.Pointer[[]*link] // the configured ones first; replaced under mu
	news chan struct{}           // one element: there is a new one

	leader atomic.Uint32 // which link last answered as the leader

	mu    sync.Mutex
	name  string   // of the file
	saved []string // what it holds
}

// link is one address of a master.
type link struct {
	addr       string
	configured bool // else it was named by another master
	conn       *grpc.ClientConn
	reporter   *reporter

	id string // of the master; "" before the first contact; guarded by the set's lock
}

// New returns the configured masters and those that the last run saved. It calls none of
// them.
func New(cfg Config, w Worker) (*Masters, error) {
	m := &Masters{cfg: cfg, worker: w, standing: loadStanding(cfg.DataDir, cfg.Log), news: make(chan struct{}, 1), name: filepath.Join(cfg.DataDir, mastersFile)}
	if err := statefile.Read("read the masters", m.name, func(b []byte) error { return json.Unmarshal(b, &m.saved) }); err != nil {
		return nil, err
	}
	m.saved = m.saved[:min(len(m.saved), maxMasters)]
	var all []*link
	for i, addr := range append(slices.Clone(cfg.Addresses), m.saved...) {
		if slices.ContainsFunc(all, func(l *link) bool { return l.addr == addr }) {
			continue
		}
		l, err := m.dial(addr)
		if err != nil {
			m.Close()
			return nil, err
		}
		l.configured = i < len(cfg.Addresses)
		all = append(all, l)
		m.list.Store(&all)
	}
	return m, nil
}

// save writes the group's addresses to mastersFile. mu is held.
func (m *Masters) save(group []*api.MasterAddress) {
	var addrs []string
	for _, master := range group {
		if master.GetGrpc() != "" && len(addrs) < maxMasters {
			addrs = append(addrs, master.GetGrpc())
		}
	}
	slices.Sort(addrs)
	if len(addrs) == 0 || slices.Equal(addrs, m.saved) {
		return
	}
	if err := statefile.WriteJSON(m.name, addrs); err != nil {
		m.cfg.Log.Warn("saving the masters' addresses", "err", err)
		return
	}
	m.saved = addrs
}

// links returns the current links. The slice is never modified.
func (m *Masters) links() []*link {
	if m == nil || m.list.Load() == nil {
		return nil
	}
	return *m.list.Load()
}

// dial makes a link; its connection opens at first use.
func (m *Masters) dial(addr string) (*link, error) {
	conn, err := rpcconn.Dial(addr, m.cfg.Security)
	if err != nil {
		return nil, err
	}
	r := newReporter(addr, api.NewWorkerRegistryServiceClient(conn), m.worker, m.standing, m.cfg)
	r.met = m.met
	return &link{addr: addr, conn: conn, reporter: r}, nil
}

// met is told which master answered a reporter, and of its group. It reports whether the
// reporter is to continue, which it is not if another one reports to the same master.
func (m *Masters) met(r *reporter, id string, group []*api.MasterAddress) (goOn bool) {
	if id == "" {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.links()
	mine := slices.IndexFunc(all, func(l *link) bool { return l.reporter == r })
	if mine < 0 {
		return false
	}
	all[mine].id = id
	twin := func(l *link) bool { return l.id == id && l.reporter != r && l.reporter.inContact.Load() }
	if slices.ContainsFunc(all[:mine], twin) {
		m.drop(all[mine])
		return false
	}
	for _, l := range all[mine+1:] {
		if twin(l) {
			m.drop(l)
			l.reporter.retire()
		}
	}
	for _, other := range group {
		m.learn(other)
	}
	m.forgetAllBut(group)
	m.save(group)
	return true
}

// forgetAllBut drops the masters that were learned of and have left the group
// since, or have another address. mu is held.
func (m *Masters) forgetAllBut(group []*api.MasterAddress) {
	if len(group) == 0 {
		return
	}
	for _, l := range m.links() {
		named := slices.ContainsFunc(group, func(a *api.MasterAddress) bool { return a.GetGrpc() == l.addr })
		if l.configured || named || l.reporter.inContact.Load() {
			continue
		}
		m.cfg.Log.Info("no longer reporting to a master that has left", "address", l.addr)
		m.drop(l)
		l.reporter.retire()
	}
}

// learn begins to report to a master, unless a link has its address or is in contact with
// it. mu is held.
func (m *Masters) learn(master *api.MasterAddress) {
	all := m.links()
	known := slices.ContainsFunc(all, func(l *link) bool {
		return l.addr == master.GetGrpc() || (l.id == master.GetId() && l.reporter.inContact.Load())
	})
	if known || len(all) >= maxMasters || master.GetGrpc() == "" {
		return
	}
	l, err := m.dial(master.GetGrpc())
	if err != nil {
		m.cfg.Log.Warn("a master has an unusable address", "master", master.GetId(), "err", err)
		return
	}
	m.cfg.Log.Info("reporting to a new master", "master", master.GetId(), "address", l.addr)
	next := append(slices.Clone(all), l)
	m.list.Store(&next)
	select {
	case m.news <- struct{}{}:
	default:
	}
}

// drop forgets a link, whose reporter ends. mu is held.
func (m *Masters) drop(gone *link) {
	_ = gone.conn.Close() // its calls under way fail
	left := slices.DeleteFunc(slices.Clone(m.links()), func(l *link) bool { return l == gone })
	m.list.Store(&left)
}

// Run reports to all masters until ctx ends, and then tells them that the worker leaves.
func (m *Masters) Run(ctx context.Context) {
	var g sync.WaitGroup
	g.Go(func() {
		for failing := false; wait.For(ctx, m.cfg.Heartbeat) == nil; {
			failing = !m.saveMark(failing)
		}
	})
	begun := make(map[*link]bool)
	for {
		for _, l := range m.links() {
			if begun[l] {
				continue
			}
			begun[l] = true
			g.Go(func() { l.reporter.run(ctx) })
		}
		select {
		case <-m.news:
		case <-ctx.Done():
			g.Wait()
			m.saveMark(false)
			return
		}
	}
}

func (m *Masters) saveMark(quietly bool) (ok bool) {
	err := m.standing.save()
	if err != nil && !quietly {
		m.cfg.Log.Warn("after a restart, this worker may not recognize masters from an old image", "err", err)
	}
	return err == nil
}

// Flush sends the changes that are left after Run has returned, as far as time allows.
func (m *Masters) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	var g sync.WaitGroup
	for _, l := range m.links() {
		g.Go(func() { l.reporter.flush(ctx) })
	}
	g.Wait()
}

// Close closes the connections.
func (m *Masters) Close() {
	for _, l := range m.links() {
		_ = l.conn.Close() // it fails only if it is closed
	}
}

// NoteBlock queues the new state of a block for every master. A nil Masters ignores it.
func (m *Masters) NoteBlock(s tier.BlockState) {
	for _, l := range m.links() {
		l.reporter.changes.note(s)
	}
}
