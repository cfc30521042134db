package observe

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

func TestTraceNamesOperationsAndSources(t *testing.T) {
	t.Parallel()
	h := up(t, []string{"MILLRACE_WORKER_READAHEAD_MAX=0"}, "--mount-opt", "passthrough=off")
	all, reads := follow(t, h.point, "-o", "json"), follow(t, h.point+"/big", "--op", "read")
	table, slow := follow(t, h.point), follow(t, h.point, "-o", "json", "--slower-than", "1h")

	read(t, h.point+"/small")
	read(t, h.point+"/big")
	miss := awaitObject(t, all.StdoutFile(), "op", "read", "path", "/big", "result", "ok", "source", "under-store")
	if miss["seconds"].(float64) <= 0 || miss["length"].(float64) <= 0 || miss["worker"] == nil || miss["trace_id"] != nil {
		t.Errorf("a miss: %v", miss)
	}
	awaitObject(t, all.StdoutFile(), "op", "release", "path", "/big")
	awaitText(t, reads.StdoutFile(), "under-store")
	if text := read(t, reads.StdoutFile()); regexp.MustCompile(`small|open|lookup`).MatchString(text) {
		t.Errorf("want only reads of big:\n%s", text)
	}

	h.bucket.Put(t, "warm", make([]byte, bigSize))
	h.run(t, "sync", "/")
	h.run(t, "load", "/warm")
	eventually(t, func() error { // a worker that is slow to hand out the file serves the read itself
		f, err := os.OpenFile(h.point+"/warm", syscall.O_DIRECT, 0)
		must.OK(t, err)
		defer f.Close()
		_, err = f.Read(make([]byte, 4096))
		must.OK(t, err)
		if !regexp.MustCompile(`local-file\S* +/warm`).MatchString(read(t, table.StdoutFile())) {
			return errors.New("no read of warm came from a local file")
		}
		return nil
	})

	_, _ = os.Stat(h.point + "/odd\n\x1b")
	awaitObject(t, all.StdoutFile(), "op", "lookup", "path", "/odd\n\x1b", "result", "ENOENT")
	awaitText(t, table.StdoutFile(), `"/odd\n\x1b"`)
	_, _ = os.Stat(h.point + "/\xff")
	awaitObject(t, all.StdoutFile(), "path_base64", "L/8=")

	h.refuses(t, "not in a mount", "trace", h.Data)
	h.refuses(t, "want one of", "trace", h.point, "--op", "raed")
	t.Log(read(t, table.StdoutFile()))
	must.OK(t, h.Terminate(waitTimeout)) // a trace does not keep the mount busy, and ends with it
	eventually(t, func() error {
		if slow.Running() || all.Running() || reads.Running() || table.Running() {
			return errors.New("a trace outlives its mount")
		}
		return nil
	})
	if text := read(t, slow.StdoutFile()); text != "" {
		t.Errorf("slower than an hour: %s", text)
	}
}

func TestTraceShowsWrites(t *testing.T) {
	t.Parallel()
	h := up(t, nil, "--ufs-opt", "write=through")
	events := follow(t, h.point, "-o", "json")
	h.shell(t, "mkdir d; (echo hello; echo hi) > d/a; mv d/a d/b; rm d/b")
	for op, path := range map[string]string{"mkdir": "/d", "create": "/d/a", "flush": "/d/a", "unlink": "/d/b"} {
		awaitObject(t, events.StdoutFile(), "op", op, "path", path, "result", "ok")
	}
	awaitObject(t, events.StdoutFile(), "op", "write", "path", "/d/a", "offset", 6.0, "length", 3.0)
	awaitObject(t, events.StdoutFile(), "op", "rename", "path", "/d/a", "to", "/d/b", "result", "ok")
}

// collector receives spans by OTLP over HTTP.
type collector struct {
	mu    sync.Mutex
	spans map[string]*otlp.Span // by trace and span ID; names begin with the service
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var data otlp.TracesData
	body, err := io.ReadAll(r.Body)
	if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(body, &data) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, of := range data.GetResourceSpans() {
		var service string
		for _, a := range of.GetResource().GetAttributes() {
			if a.GetKey() == "service.name" {
				service = a.GetValue().GetStringValue()
			}
		}
		for _, s := range of.GetScopeSpans()[0].GetSpans() {
			s.Name = service + ": " + s.GetName()
			c.spans[string(s.GetTraceId())+string(s.GetSpanId())] = s
		}
	}
}

// await waits for a span whose line of ancestors fits the pattern, and returns its trace ID.
func (c *collector) await(t *testing.T, pattern string) (trace string) {
	t.Helper()
	eventually(t, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		var seen []string
		for _, s := range c.spans {
			trace = hex.EncodeToString(s.GetTraceId())
			var line []string
			for ; s != nil; s = c.spans[string(s.GetTraceId())+string(s.GetParentSpanId())] {
				if s.GetStatus().GetCode() == otlp.Status_STATUS_CODE_ERROR {
					line = append(line, s.GetName()+" FAILED")
				} else {
					line = append(line, s.GetName())
				}
			}
			slices.Reverse(line)
			if seen = append(seen, strings.Join(line, " > ")); regexp.MustCompile(pattern).MatchString(seen[len(seen)-1]) {
				return nil
			}
		}
		slices.Sort(seen)
		return fmt.Errorf("want %s among:\n%s", pattern, strings.Join(slices.Compact(seen), "\n"))
	})
	return trace
}

func startCollector(t *testing.T) (c *collector, env []string) {
	t.Helper()
	c = &collector{spans: map[string]*otlp.Span{}}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	return c, []string{"MILLRACE_TRACING_ENDPOINT=" + server.URL, "MILLRACE_TRACING_SAMPLE_SHARE=1"}
}

func TestOneTraceFromMountToUnderStore(t *testing.T) {
	t.Parallel()
	c, env := startCollector(t)
	h := up(t, append(env, "MILLRACE_WORKER_READAHEAD_MAX=0"), "--num-workers", "1")
	events := follow(t, h.point, "-o", "json")
	read(t, h.point+"/big")
	id := c.await(t, "^millrace-mount: mount read > millrace-mount: request read > "+
		"millrace-worker: serve read > millrace-worker: fetch > millrace-worker: under-store read$")
	awaitObject(t, events.StdoutFile(), "trace_id", id, "path", "/big", "source", "under-store")

	h.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		if op == testenv.OpGet && strings.HasSuffix(r.URL.Path, "/small") {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	if _, err := os.ReadFile(h.point + "/small"); err == nil {
		t.Fatal("a refused file was read")
	}
	c.await(t, "^millrace-mount: mount read FAILED > .* under-store read FAILED$")
}

// TestSecureCluster has a worker fetch from a drained one, and uses the commands with certificates.
func TestSecureCluster(t *testing.T) {
	t.Parallel()
	bucket := newBucket(t)
	spans, env := startCollector(t)
	c, err := harness.New(harness.Config{
		Binary: binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "256MiB", Hosts: true, Secure: true,
		Env: slices.Concat(env, bucket.S3.Env(), []string{"HOME=" + t.TempDir()}),
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, c.Close()) })
	must.OK(t, c.Start(bounded(t)))
	run := func(args ...string) string {
		out, err := c.Run(bounded(t), args...)
		must.OK(t, err)
		return out
	}
	add := func(p *harness.Process, err error) *harness.Process {
		must.OK(t, err)
		must.OK(t, p.Start())
		must.OK(t, p.Ready(bounded(t)))
		return p
	}
	run("ufs", "add", "/", bucket.URI(""), "--ufs-opt", "endpoint="+bucket.S3.Endpoint)
	run("load", "/")
	first, err := c.Worker(bounded(t), c.Workers()[0])
	must.OK(t, err)
	add(c.AddWorker())
	run("workers", "drain", first.ID)
	run("cat", "/small")
	mount := add(c.AddMount())
	events := follow(t, mount.MountPoint, "-o", "json")
	read(t, mount.MountPoint+"/small")
	read(t, mount.MountPoint+"/big")
	awaitObject(t, events.StdoutFile(), "path", "/small", "source", "cache")
	awaitObject(t, events.StdoutFile(), "path", "/big", "source", "peer")
	spans.await(t, `^millrace-mount: .* > millrace-worker: request \w+ > millrace-worker: serve \w+$`)

	user, err := c.User(bounded(t), "ann")
	must.OK(t, err)
	if _, err := c.RunAs(bounded(t), user, "log-level", "debug", "--address", mount.Address("http")); err == nil || !strings.Contains(err.Error(), "no certificate") {
		t.Errorf("a user with a token sets the level: %v", err)
	}
	for _, page := range []string{"/debug/log", "/debug/config"} {
		if _, err := fetch(mount.Address("http"), page); err == nil {
			t.Errorf("%s is served without a certificate", page)
		}
	}
	if out := run("log-level", "--data-dir", mount.DataDir()); strings.Count(out, " info ") != 4 {
		t.Errorf("want a master, two workers and a mount:\n%s", out)
	}
	unpack(t, run("debug", "-", "--cpu-profile", "0s")).has(t, "worker/"+first.ID+"/log.txt", "worker serves")
}
