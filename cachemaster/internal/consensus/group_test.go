package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/await"
	"millrace/internal/must"
)

// group is real nodes with real files, on a network in memory and the clock of testing/synctest.
type group struct {
	t       *testing.T
	cfg     Config
	members []*member
	relays  sync.WaitGroup
	held    atomic.Pointer[func(packet) bool]
	changed *await.Broadcast // of held
}

// packet is some bytes of a request or of its answer.
type packet struct {
	caller, callee *member
	answer         bool
	data           []byte
}

func (p packet) touches(m *member) bool { return p.caller == m || p.callee == m }

type member struct {
	*Node

	name, dir string
	listener  atomic.Pointer[pipeListener]
	state     *listFSM
	diskDelay atomic.Int64                 // of each append
	onLog     atomic.Pointer[func(string)] // is called with the library's messages, on the goroutine that logs
}

// inGroup runs a test with three voters, the first of which leads.
func inGroup(t *testing.T, test func(g *group, a, b, c *member)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Helper()
		g := &group{t: t, cfg: testConfig(), changed: await.NewBroadcast()}
		g.cfg.TrailingEntries = 100
		g.heal()
		var voters []raft.Server
		for _, name := range []string{"a", "b", "c"} {
			voters = append(voters, g.add(name).server())
		}
		defer g.close()
		for _, m := range g.members {
			g.start(m, voters...)
		}
		g.elect(g.members[0])
		g.write(g.members[0], "first")
		g.converge()
		test(g, g.members[0], g.members[1], g.members[2])
	})
}

func (g *group) add(name string) *member {
	synctest.Wait() // nobody dials
	m := &member{name: name, dir: g.t.TempDir()}
	g.members = append(g.members, m)
	return m
}

func (m *member) server() raft.Server {
	return raft.Server{ID: raft.ServerID(m.name), Address: raft.ServerAddress(m.name)}
}

func (g *group) start(m *member, voters ...raft.Server) {
	g.t.Helper()
	l := &pipeListener{name: m.name, accepted: make(chan net.Conn), closed: make(chan struct{})}
	cfg := g.cfg
	cfg.ID, m.state = m.name, &listFSM{}
	m.Node = New(cfg, Deps{
		Dir: m.dir, Listener: l, Log: slog.New(slog.DiscardHandler), FSM: m.state,
		Applied:   func() uint64 { return 0 },
		AddressOf: func(id string) string { return id },
		WALAllowed: func() bool { // each append asks
			time.Sleep(time.Duration(m.diskDelay.Load()))
			return false
		},
	})
	must.OK(g.t, m.Open(g.t.Context()))
	m.conns.dial = func(_ context.Context, _, address string) (net.Conn, error) {
		return g.connect(m, g.members[slices.IndexFunc(g.members, func(m *member) bool { return m.name == address })])
	}
	m.conf.Logger = logHook{m.conf.Logger, m}
	m.listener.Store(l)
	must.OK(g.t, m.Start(voters))
}

func (g *group) restart(m *member) {
	g.t.Helper()
	must.OK(g.t, m.Close())
	g.start(m)
}

func (g *group) close() {
	g.heal()
	for _, m := range g.members {
		if err := m.Close(); err != nil {
			g.t.Error(err)
		}
	}
	g.relays.Wait()
}

func (g *group) connect(caller, callee *member) (net.Conn, error) {
	l := callee.listener.Load()
	if l == nil {
		return nil, net.ErrClosed
	}
	dialed, near := net.Pipe()
	far, accepted := net.Pipe()
	select {
	case l.accepted <- accepted:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	g.relays.Go(func() { g.relay(packet{caller: caller, callee: callee}, near, far) })
	g.relays.Go(func() { g.relay(packet{caller: caller, callee: callee, answer: true}, far, near) })
	return dialed, nil
}

func (g *group) relay(p packet, from, to net.Conn) {
	defer to.Close()
	for buf := make([]byte, 1<<10); ; {
		n, err := from.Read(buf)
		p.data = buf[:n]
		for changed := g.changed.Next(); (*g.held.Load())(p); changed = g.changed.Next() {
			<-changed
		}
		if err != nil {
			return
		}
		if _, err := to.Write(p.data); err != nil {
			return
		}
	}
}

// hold delays the packets that it selects, and the end of their connections, until the next call.
func (g *group) hold(selects func(packet) bool) {
	g.held.Store(&selects)
	g.changed.Notify()
}

func (g *group) heal() { g.hold(func(packet) bool { return false }) }

func (g *group) isolate(members ...*member) {
	g.hold(func(p packet) bool { return slices.ContainsFunc(members, p.touches) })
}

// until waits for a condition, on the virtual clock.
func (g *group) until(what string, condition func() bool) {
	g.t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			g.t.Fatalf("waited a minute until %s", what)
		}
	}
}

func (m *member) leads() bool { return m.raft.State() == raft.Leader }

// elect makes a member stand for election at once, and waits until it has won.
func (g *group) elect(m *member) {
	g.t.Helper()
	must.OK(g.t, m.trans.standNow(m.server()))
	g.leaderAmong(m)
}

func (g *group) leaderAmong(members ...*member) *member {
	g.t.Helper()
	g.until("there is a leader", func() bool { return slices.ContainsFunc(members, (*member).leads) })
	return members[slices.IndexFunc(members, (*member).leads)]
}

func (g *group) write(leader *member, commands ...string) {
	g.t.Helper()
	for _, command := range commands {
		if _, err := leader.Apply(g.t.Context(), []byte(command)); err != nil {
			g.t.Fatalf("write %q on %s: %v", command, leader.name, err)
		}
	}
}

// confirms tries a write, which may fail. One that hangs would run the virtual clock until memory is full.
func (g *group) confirms(m *member, command string) bool {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), 5*time.Minute)
	defer cancel()
	_, err := m.Apply(ctx, []byte(command))
	if ctx.Err() != nil {
		g.t.Fatalf("%s neither commits %q nor steps down", m.name, command)
	}
	return err == nil
}

func numbered(prefix string, n int) (commands []string) {
	for i := range n {
		commands = append(commands, fmt.Sprint(prefix, i))
	}
	return commands
}

// converge waits until all have applied the leader's log, and compares their states and all entries that they have.
func (g *group) converge() {
	g.t.Helper()
	g.until("all members have applied the same log", func() bool {
		last := g.members[0].raft.LastIndex()
		return !slices.ContainsFunc(g.members, func(m *member) bool { return m.raft.LastIndex() != last || m.raft.AppliedIndex() != last })
	})
	synctest.Wait()
	entries := map[uint64]string{}
	for _, m := range g.members {
		if got, want := m.state.all(), g.members[0].state.all(); !slices.Equal(got, want) {
			g.t.Errorf("%s has applied %q, but %s %q", m.name, got, g.members[0].name, want)
		}
		first, last, err := m.LogRange()
		must.OK(g.t, err)
		for i := max(first, 1); i <= last; i++ {
			var e raft.Log
			if err := m.logDB.GetLog(i, &e); err != nil {
				g.t.Fatalf("the log of %s, from %d to %d: entry %d: %v", m.name, first, last, i, err)
			}
			got := fmt.Sprintf("%v of term %d, %q", e.Type, e.Term, e.Data)
			if other, ok := entries[i]; ok && other != got {
				g.t.Errorf("entry %d is %s on %s, but elsewhere %s", i, got, m.name, other)
			}
			entries[i] = got
		}
	}
}

// compact leaves a member with a snapshot, and with one entry in its log.
func (g *group) compact(m *member) error {
	g.t.Helper()
	usual := m.raft.ReloadableConfig()
	short := usual
	short.TrailingLogs = 1
	must.OK(g.t, m.raft.ReloadConfig(short))
	err := m.Snapshot()
	must.OK(g.t, m.raft.ReloadConfig(usual))
	return err
}

type pipeListener struct {
	name     string
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (l *pipeListener) Addr() net.Addr { return namedAddr(l.name) }

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

type logHook struct {
	hclog.Logger

	m *member
}

func (h logHook) Info(message string, _ ...any) {
	if hook := h.m.onLog.Load(); hook != nil {
		(*hook)(message)
	}
}

// listFSM keeps all commands.
type listFSM struct {
	mu       sync.Mutex
	commands []string
}

func (f *listFSM) all() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.commands)
}

func (f *listFSM) Apply(l *raft.Log) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.commands = append(f.commands, string(l.Data))
	return nil
}

func (f *listFSM) Snapshot() (raft.FSMSnapshot, error) { return listSnapshot(f.all()), nil }

func (f *listFSM) Restore(r io.ReadCloser) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return json.NewDecoder(r).Decode(&f.commands)
}

// snapshotPadding ends each snapshot, and is longer than a packet.
const snapshotPadding = "\t\t\t\t\t\t\t\t\t\t\t\t\t\t\t\t"

type listSnapshot []string

func (listSnapshot) Release() {}

func (s listSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return err
	}
	_, err := io.WriteString(sink, strings.Repeat(snapshotPadding, 256))
	return err
}
