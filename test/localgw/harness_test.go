package localgw

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/gateway/local"
	"millrace/gateway/local/localtest"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
	"millrace/test/hosts"
)

// waitTimeout bounds every wait for something that must happen.
const waitTimeout = 60 * time.Second

// binary is the millrace that TestMain built.
var binary string

func TestMain(m *testing.M) { os.Exit(hosts.Main(func() int { return buildAndRun(m) }, waitTimeout)) }

func buildAndRun(m *testing.M) int {
	return testenv.WithProgram(func(program string) int {
		binary = program
		return m.Run()
	})
}

// site is a cluster with a gateway.
type site struct {
	*harness.Cluster

	sdk    *client.Client
	source string // the directory that is bound at /
	socket string
}

// newSite starts one master, one worker and a gateway. options are those of the under-store.
func newSite(tb testing.TB, cache string, options ...string) *site {
	tb.Helper()
	return newSiteWith(tb, nil, cache, options...)
}

// newSiteWith is newSite with variables for the master and the worker.
func newSiteWith(tb testing.TB, env []string, cache string, options ...string) *site {
	tb.Helper()
	c, err := harness.New(harness.Config{Binary: binary, Dir: tb.TempDir(), Masters: 1, Workers: 1, Cache: cache, Env: env})
	must.OK(tb, err)
	c.EndWith(tb)
	ctx, cancel := context.WithTimeout(tb.Context(), waitTimeout)
	defer cancel()
	must.OK(tb, c.Start(ctx))
	s := &site{Cluster: c, source: tb.TempDir(), socket: filepath.Join(tb.TempDir(), "s")}
	add := []string{"ufs", "add", "/", "file://" + s.source}
	for _, o := range options {
		add = append(add, "--ufs-opt", o)
	}
	s.run(tb, add...)
	s.run(tb, "status", "--wait", waitTimeout.String())

	s.sdk, err = c.Client(tb.Context(), nil)
	must.OK(tb, err)
	tb.Cleanup(func() { s.sdk.Close() })
	l, err := new(net.ListenConfig).Listen(tb.Context(), "unix", s.socket)
	must.OK(tb, err)
	g, err := local.New(local.DefaultConfig(), local.Deps{Client: local.ClientOf(s.sdk), Listener: l, Version: "test"}, slog.New(slog.DiscardHandler), nil)
	must.OK(tb, err)
	run, stop := context.WithCancel(tb.Context())
	done := make(chan error, 1)
	go func() { done <- g.Run(run) }()
	tb.Cleanup(func() {
		stop()
		must.OK(tb, <-done)
	})
	return s
}

func (s *site) run(tb testing.TB, args ...string) string {
	tb.Helper()
	out, err := s.Run(tb.Context(), args...)
	must.OK(tb, err)
	return out
}

func (s *site) dial(tb testing.TB) *localtest.Conn {
	tb.Helper()
	c, err := localtest.Dial(tb.Context(), s.socket)
	must.OK(tb, err)
	tb.Cleanup(func() { c.Close() })
	return c
}

// settle waits until files that were written a moment ago are cached: until then they
// may still change within the resolution of their times.
func settle() { time.Sleep(2100 * time.Millisecond) }

// write makes a file of the source. Its bytes are a function of the seed.
func (s *site) write(tb testing.TB, name, seed string, size int64) []byte {
	tb.Helper()
	data := content(seed, size)
	must.OK(tb, os.MkdirAll(filepath.Dir(filepath.Join(s.source, name)), 0o755))
	must.OK(tb, os.WriteFile(filepath.Join(s.source, name), data, 0o600))
	return data
}

func content(seed string, size int64) []byte {
	b := make([]byte, size)
	rig.NewContent(seed, size).ReadAt(b, 0)
	return b
}
