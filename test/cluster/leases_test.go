package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/internal/wait"
	"millrace/launch/process"
	"millrace/test/hosts"
)

// register is the history of one file's text. The empty one stands for a missing file.
type register struct {
	began time.Time

	mu    sync.Mutex
	calls []porcupine.Operation
}

// write records a change that gives the file a text.
func (r *register) write(text string, change func() error) error {
	from, err := time.Since(r.began), change()
	r.enter(porcupine.Operation{Input: text, Call: int64(from)})
	return err
}

func (r *register) read(path string) error {
	from := time.Since(r.began)
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	r.enter(porcupine.Operation{Output: string(text), Call: int64(from), Metadata: path})
	return nil
}

// list records whether the directory of a file has it.
func (r *register) list(path string) error {
	from := time.Since(r.began)
	all, err := os.ReadDir(filepath.Dir(path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	r.enter(porcupine.Operation{Output: len(all) > 0, Call: int64(from), Metadata: path})
	return nil
}

func (r *register) enter(call porcupine.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	call.Return = int64(time.Since(r.began))
	r.calls = append(r.calls, call)
}

// String has the writes, and the last reads of each text.
func (r *register) String() string {
	var text strings.Builder
	shown := make(map[any]int)
	for _, c := range slices.Backward(r.calls) {
		if shown[c.Output]++; shown[c.Output] <= 4 {
			fmt.Fprintf(&text, "%v to %v: %+v\n", time.Duration(c.Call), time.Duration(c.Return), []any{c.Input, c.Output, c.Metadata})
		}
	}
	return text.String()
}

func (r *register) isLinearizable() bool {
	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, written, read any) (bool, any) {
			if written != nil {
				return true, written
			}
			return read == state || read == (state != ""), state
		},
	}, r.calls, waitTimeout) == porcupine.Ok
}

// leasedChanges change the file d/f below a directory. It has the text "old", unless the change is "create".
var leasedChanges = map[string]struct {
	text   string
	change func(dir string) error
}{
	"create":     {"new", func(dir string) error { return os.Link(dir+"/next/f", dir+"/d/f") }},
	"overwrite":  {"new", func(dir string) error { return os.WriteFile(dir+"/d/f", []byte("new"), 0o644) }},
	"replace":    {"new", func(dir string) error { return os.Rename(dir+"/next/f", dir+"/d/f") }},
	"unlink":     {"", func(dir string) error { return os.Remove(dir + "/d/f") }},
	"move above": {"", func(dir string) error { return os.Rename(dir, dir+".moved") }},
}

// leasing is a cluster on hosts with three mounts.
type leasing struct {
	*native

	net                   *hosts.Network
	writer, reader, other *Process
}

// TestLeasesShowNoStaleFile has a mount change files that two others keep opening under leases, one of which
// is paused, cut off, or left with a deposed leader.
func TestLeasesShowNoStaleFile(t *testing.T) {
	if ranApart(t) {
		return
	}
	testenv.Require(t, testenv.Fuse)
	l := startLeasing(t)
	faults := []struct {
		name   string
		long   bool
		inject func(context.Context, *Process) (hosts.Heal, error)
	}{
		{"healthy", true, func(context.Context, *Process) (hosts.Heal, error) {
			return func(context.Context) error { return nil }, nil
		}},
		{"paused", true, func(context.Context, *Process) (hosts.Heal, error) {
			return func(context.Context) error { return l.reader.Resume() }, l.reader.Pause()
		}},
		{"cut off", false, func(ctx context.Context, _ *Process) (hosts.Heal, error) { return l.net.Isolate(ctx, l.reader.Name) }},
		{"cut off during an election", false, l.isolateAndElect},
		{"with a deposed leader", true, func(ctx context.Context, leader *Process) (hosts.Heal, error) {
			return l.net.Part(ctx, leader.Name, l.reader.Name)
		}},
	}
	for _, f := range faults { // later the root would be contended
		must.OK(t, os.Mkdir(in(l.writer, "scratch/"+f.name), 0o755))
	}
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			if f.long {
				testmode.Long(t)
			}
			l.round(t, f.name, f.inject)
		})
	}
}

// isolateAndElect has the leader hand over, which is much faster than the end of the reader's leases.
func (l *leasing) isolateAndElect(ctx context.Context, leader *Process) (hosts.Heal, error) {
	heal, err := l.net.Isolate(ctx, l.reader.Name)
	if err != nil {
		return nil, err
	}
	var stopping errgroup.Group
	stopping.Go(func() error { return leader.Terminate(waitTimeout) })
	if !must.Poll(func() bool {
		return slices.ContainsFunc(l.Followers(leader), func(p *Process) bool { return p.Leads(ctx) })
	}) {
		return nil, errors.Join(errors.New("no other master leads"), stopping.Wait())
	}
	return func(ctx context.Context) error { return errors.Join(heal(ctx), stopping.Wait(), leader.Launch(ctx)) }, nil
}

func startLeasing(t *testing.T) *leasing {
	t.Helper()
	testenv.Require(t, testenv.Namespaces)
	net, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, net.Close()) })
	for _, name := range []string{"master-0", "master-1", "master-2", "worker-0", "mount-0", "mount-1", "mount-2"} {
		must.OK(t, net.Add(t.Context(), name))
	}
	n := prepareNative(t, 3, 1, func(cfg *Config) {
		cfg.Host, cfg.Env = net.NetworkPlace, []string{"MILLRACE_CLIENT_RETRY_FOR=" + waitTimeout.String()}
	}).begin(t)
	return &leasing{n, net, n.mountOn(t, 0), n.mountOn(t, 0), n.mountOn(t, 0)}
}

// round makes each of the changes in a directory of its own, after the readers have stopped to ask the leader.
func (l *leasing) round(t *testing.T, name string, fault func(context.Context, *Process) (hosts.Heal, error)) {
	t.Helper()
	leader, registers := l.leader(t), make(map[string]*register)
	for kind := range leasedChanges {
		r, dir := &register{began: time.Now()}, in(l.writer, filepath.Join("scratch", name, kind))
		must.OK(t, errors.Join(os.MkdirAll(dir+"/d", 0o755), os.Mkdir(dir+"/next", 0o755), os.WriteFile(dir+"/next/f", []byte("new"), 0o644)))
		if registers[kind] = r; kind != "create" {
			must.OK(t, r.write("old", func() error { return os.WriteFile(dir+"/d/f", []byte("old"), 0o644) }))
		}
	}
	read := func(m *Process, kind string) error {
		path := in(m, filepath.Join("scratch", name, kind, "d/f"))
		if kind == "move above" { // an open directory is listed wherever it is
			return registers[kind].read(path)
		}
		return errors.Join(registers[kind].list(path), registers[kind].read(path))
	}
	quietSince, last := time.Now(), 0.0
	eventually(t, "opens need no call, also when the kernel has forgotten their names", func() bool {
		for kind := range leasedChanges {
			must.OK(t, errors.Join(read(l.reader, kind), read(l.other, kind)))
		}
		if n := lookupsAt(t, leader); n != last {
			quietSince, last = time.Now(), n
		}
		return time.Since(quietSince) > 1200*time.Millisecond
	})

	var readers, writers errgroup.Group
	var done atomic.Bool
	defer func() { done.Store(true); must.OK(t, readers.Wait()) }()
	for kind := range leasedChanges {
		for _, m := range []*Process{l.reader, l.other} {
			readers.Go(func() (err error) {
				for err == nil && !done.Load() {
					err = errors.Join(read(m, kind), wait.For(t.Context(), 25*time.Millisecond))
				}
				return err
			})
		}
	}
	heal, err := fault(t.Context(), leader)
	must.OK(t, err)
	for kind, c := range leasedChanges {
		writers.Go(func() error {
			err := registers[kind].write(c.text, func() error { return c.change(in(l.writer, filepath.Join("scratch", name, kind))) })
			readers.Go(func() error { return read(l.reader, kind) })
			return errors.Join(err, read(l.other, kind))
		})
	}
	must.OK(t, errors.Join(writers.Wait(), heal(bounded(t))))
	done.Store(true)
	must.OK(t, readers.Wait())
	for kind, r := range registers {
		if !r.isLinearizable() {
			t.Errorf("%s: no order explains the %d calls, among them:\n%v", kind, len(r.calls), r)
		}
	}
}

func lookupsAt(t *testing.T, leader *Process) (n float64) {
	t.Helper()
	for _, transport := range []string{"pooled", "plain"} {
		calls, err := leader.Metric(t.Context(), fmt.Sprintf(`millrace_master_calls_total{method="TreeService/Lookup",transport=%q}`, transport))
		if n += calls; !errors.Is(err, process.ErrNoMetric) {
			must.OK(t, err)
		}
	}
	return n
}

func TestRegisterFindsAStaleRead(t *testing.T) {
	r := register{calls: []porcupine.Operation{{Input: "old", Return: 1}, {Input: "new", Call: 2, Return: 3}, {Output: "old", Call: 4, Return: 5}}}
	if r.isLinearizable() {
		t.Error("the model accepts it")
	}
}

// holdForLeases comes last, since it takes a grant away.
func (g granted) holdForLeases(t *testing.T) {
	must.OK(t, writeWhole(bounded(t), g.admin, "/scratch/shared/leased", nil))
	trees, at, leader := g.ann.Trees(), g.name(t, "shared", "leased"), g.leader(t)
	trees.UseLeases()
	lookUp := func(at client.Name) *client.Entry {
		e, _, err := trees.Lookup(bounded(t), at)
		must.OK(t, err)
		return e
	}
	eventually(t, "lookups need no call", func() bool {
		before := lookupsAt(t, leader)
		return lookUp(at) != nil && lookUp(g.name(t, "", "secret")) == nil && lookupsAt(t, leader) == before
	})
	g.run(t, "access", "grant", "ann", "read", "/scratch/secret")
	if lookUp(g.name(t, "", "secret")) == nil {
		t.Error("a directory stays hidden after its grant")
	}
	eventually(t, "lookups need no call", func() bool {
		before := lookupsAt(t, leader)
		return lookUp(at) != nil && lookupsAt(t, leader) == before
	})
	g.run(t, "access", "revoke", "ann", "/scratch/shared")
	_, _, err := trees.Lookup(bounded(t), at)
	wantError(t, err, client.ErrPermission)
}
