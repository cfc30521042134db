package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	launcher "millrace/launch"
	"millrace/test/harness"
	"millrace/test/hosts"
	"millrace/test/opener"
)

// waitTimeout bounds every wait for something that must happen: it is generous,
// since it only decides how long a broken build takes to fail.
const waitTimeout = 60 * time.Second

// binary is the millrace that TestMain built.
var binary string

type (
	Config  = harness.Config
	Process = harness.Process

	// Cluster adds what fails a test instead of returning an error.
	Cluster struct {
		*harness.Cluster

		server  *testenv.S3 // of its buckets; nil before the first
		buckets int
	}
)

func TestMain(m *testing.M) {
	opener.Main()
	os.Exit(hosts.Main(func() int { return buildAndRun(m) }, waitTimeout))
}

func buildAndRun(m *testing.M) int {
	return testenv.WithProgram(func(program string) int {
		binary = program
		return m.Run()
	})
}

// bounded returns a context that ends after waitTimeout.
func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

// defaultTimers is for tests of how a cluster detects that a process has failed.
func defaultTimers(cfg *Config) { cfg.Env = append(cfg.Env, testmode.DefaultTimers()...) }

// noHedges is for tests that count what each worker fetches, caches or serves. A read that a
// busy machine delays would go to a second worker too: after 2 s even with a hedge_share of 0.
func noHedges(cfg *Config) { cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_HEDGE_THRESHOLD=1h") }

// start starts a cluster of that many masters and workers. change may be nil.
func start(t *testing.T, masters, workers int, change func(*Config)) *Cluster {
	t.Helper()
	c := prepare(t, masters, workers, change)
	must.OK(t, c.Start(bounded(t)))
	return c
}

// prepare makes a cluster as start does, and starts nothing.
func prepare(t *testing.T, masters, workers int, change func(*Config)) *Cluster {
	t.Helper()
	cfg := Config{Binary: binary, Dir: t.TempDir(), Masters: masters, Workers: workers, Cache: "256MiB"}
	if change != nil {
		change(&cfg)
	}
	c, err := harness.New(cfg)
	must.OK(t, err)
	c.EndWith(t)
	return &Cluster{Cluster: c}
}

// prepareOnHosts is prepare with a host for each process. It needs ranApart.
func prepareOnHosts(t *testing.T, masters, workers int, change func(*Config)) (*Cluster, *hosts.Network) {
	t.Helper()
	testenv.Require(t, testenv.Namespaces)
	n, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, n.Close()) })
	for role, count := range map[string]int{"master": masters, "worker": workers} {
		for i := range count {
			must.OK(t, n.Add(t.Context(), fmt.Sprintf("%s-%d", role, i)))
		}
	}
	return prepare(t, masters, workers, func(cfg *Config) {
		cfg.Host = n.Place
		if change != nil {
			change(cfg)
		}
	}), n
}

// leader waits for the one that leads.
func (c *Cluster) leader(t *testing.T) *Process {
	t.Helper()
	p, err := c.Leader(bounded(t))
	must.OK(t, err)
	return p
}

// run runs a command that must succeed.
func (c *Cluster) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.Run(t.Context(), args...)
	must.OK(t, err)
	return out
}

// source makes a directory with files to be cached, and binds it at /. Each
// file's content is a function of its name.
func (c *Cluster) source(t *testing.T, files int, size int64, options ...string) map[string]int64 {
	t.Helper()
	dir, all := t.TempDir(), map[string]int64{}
	for i := range files {
		name := fmt.Sprintf("f%04d.bin", i)
		must.OK(t, os.WriteFile(filepath.Join(dir, name), content(name, size), 0o600))
		all["/"+name] = size
	}
	c.addUFS(t, "/", "file://"+dir, nil, options...)
	return all
}

// admin calls use with a new client. That costs a tenth of a command, so tests prepare with it.
func (c *Cluster) admin(t *testing.T, use func(context.Context, *client.Client) error) {
	t.Helper()
	cl, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	must.OK(t, use(bounded(t), cl))
}

// addUFS does what `ufs add` and `status --wait` do. more are further options, as KEY=VALUE.
func (c *Cluster) addUFS(t *testing.T, at, uri string, options map[string]string, more ...string) {
	t.Helper()
	all := map[string]string{}
	maps.Copy(all, options)
	for _, option := range more {
		key, value, _ := strings.Cut(option, "=")
		all[key] = value
	}
	c.admin(t, func(ctx context.Context, cl *client.Client) error {
		if _, err := cl.AddUFS(ctx, at, uri, all); err != nil {
			return err
		}
		_, _ = cl.CheckUFS(ctx, at, true) // the command only warns
		return second(launcher.WaitServing(ctx, cl))
	})
}

func (c *Cluster) awaitServing(t *testing.T) {
	t.Helper()
	c.admin(t, func(ctx context.Context, cl *client.Client) error { return second(launcher.WaitServing(ctx, cl)) })
}

// eventually is must.Eventually for conditions that cost a command or a call.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		if holds() {
			return nil
		}
		return errors.New("want that " + what)
	}))
}
