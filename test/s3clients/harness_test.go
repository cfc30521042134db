package s3clients_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/s3"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

const waitTimeout = 60 * time.Second

// binary is the millrace that runs the clusters.
var binary string

func TestMain(m *testing.M) {
	if load := os.Getenv(loadEnv); load != "" {
		if err := sendLoad(load); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(buildAndRun(m))
}

func buildAndRun(m *testing.M) int {
	return testenv.WithProgram(func(program string) int {
		binary = program
		return m.Run()
	})
}

// world is an S3 server with a bucket, a cluster over it, and a gateway to that.
type world struct {
	*testenv.Bucket
	proxy   *testenv.CountingProxy // between the cluster and the server
	gateway string                 // http://127.0.0.1:PORT
	client  *client.Client
	cluster cluster
}

// cluster is a running `millrace up`.
type cluster struct {
	*client.Client
	up *harness.Up
}

// newWorld starts everything once the bucket has what fill puts into it.
func newWorld(t testing.TB, fill func(*testenv.Bucket), upArgs ...string) *world {
	t.Helper()
	return newWorldOn(t, testenv.StartS3(t), fill, upArgs...)
}

func newWorldOn(t testing.TB, server *testenv.S3, fill func(*testenv.Bucket), upArgs ...string) *world {
	t.Helper()
	b := server.Bucket(t, "bucket")
	if fill != nil {
		fill(b)
	}
	return newWorldOver(t, b, upArgs...)
}

func newWorldOver(t testing.TB, b *testenv.Bucket, upArgs ...string) *world {
	t.Helper()
	w := &world{Bucket: b, proxy: testenv.Proxy(t, b.S3.Endpoint)}
	env := append(b.S3.Env(), "AWS_ENDPOINT_URL="+w.proxy.Endpoint)
	w.cluster = startCluster(t, w.URI(""), env, upArgs...)
	w.client = w.cluster.Client
	w.gateway = startGateway(t, w.client, nil)
	return w
}

// startCluster runs `millrace up` until the test ends.
func startCluster(t testing.TB, uri string, env []string, args ...string) cluster {
	t.Helper()
	up := harness.NewUp(process.Program{Binary: binary, Env: env}, t.TempDir(), uri, "", args...)
	up.EndWith(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	must.OK(t, up.Launch(ctx))
	t.Cleanup(func() { must.OK(t, up.Terminate(waitTimeout)) })
	return cluster{dial(t, up), up}
}

// dial returns a client with caches of its own, as that of a gateway on another host has.
func dial(t testing.TB, up *harness.Up) *client.Client {
	t.Helper()
	cfg := testmode.WithTimers("client", client.DefaultConfig())
	cfg.Masters, cfg.Name = []string{up.Masters}, t.Name()
	c, err := client.Dial(t.Context(), cfg, slog.New(slog.DiscardHandler), nil)
	must.OK(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// startGateway runs a gateway until the test ends, and returns its URL.
func startGateway(t testing.TB, c *client.Client, change func(*s3.Config)) string {
	t.Helper()
	return startGatewayOn(t, s3.ClientOf(c), change)
}

func startGatewayOn(t testing.TB, c s3.Client, change func(*s3.Config)) string {
	t.Helper()
	cfg := s3.DefaultConfig()
	if change != nil {
		change(&cfg)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	level := slog.LevelWarn
	if testing.Verbose() {
		level = slog.LevelDebug
	}
	g, err := s3.New(cfg, c, l, slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: level})), nil)
	must.OK(t, err)
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- g.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return "http://" + l.Addr().String()
}

// TestLoop: a cluster whose under-store is a gateway is told so.
func TestLoop(t *testing.T) {
	t.Parallel()
	w := newWorld(t, func(b *testenv.Bucket) { b.Put(t, "o", []byte("x")) })
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "up", w.URI(""), "--data-dir", filepath.Join(t.TempDir(), "data"), "--random-ports", "--memory", "0")
	cmd.Env = append(append(os.Environ(), w.S3.Env()...), "AWS_ENDPOINT_URL_S3="+w.gateway)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "it would read from itself") {
		t.Errorf("%v: %s", err, out)
	}
}
