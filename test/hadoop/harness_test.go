package hadoop_test

import (
	"context"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/hadoop"
	"millrace/test/harness"
)

const waitTimeout = 2 * time.Minute

// binary is the millrace that runs the clusters.
var binary string

func TestMain(m *testing.M) {
	os.Exit(testenv.WithProgram(func(program string) int {
		binary = program
		return m.Run()
	}))
}

func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

// site is a cluster with a gateway beside each worker. It is the caller of the first one.
type site struct {
	*harness.Cluster
	caller

	gateways []*harness.Process
}

// newSite starts one with gateway.write_uids = [4001]. change may be nil.
func newSite(t *testing.T, change func(*harness.Config)) *site {
	t.Helper()
	dir, err := os.MkdirTemp("", "hadoop") //nolint:usetesting // the paths of sockets must be short
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(dir)) })
	cfg := harness.Config{Binary: binary, Dir: dir, Masters: 1, Workers: 1, Cache: "512MiB", Env: []string{"AWS_EC2_METADATA_DISABLED=true"}}
	if change != nil {
		change(&cfg)
	}
	s := &site{}
	s.Cluster, err = harness.New(cfg)
	must.OK(t, err)
	s.EndWith(t)
	must.OK(t, s.Start(bounded(t)))
	for _, w := range s.Workers() {
		g, err := s.AddGateway(w, "write_uids = [4001]")
		must.OK(t, err)
		if cfg.Secure {
			s.run(t, "access", "grant", g.Name, "write", "/")
		}
		must.OK(t, g.Start())
		must.OK(t, g.Ready(bounded(t)))
		s.gateways = append(s.gateways, g)
	}
	s.run(t, "status", "--wait", waitTimeout.String())
	s.caller = newCaller(t, "http://"+s.address(), &http.Transport{})
	return s
}

// newNativeSite has a native under-store at the root.
func newNativeSite(t *testing.T, change func(*harness.Config)) *site {
	t.Helper()
	s := newSite(t, change)
	s.run(t, "ufs", "add", "/", "native:", "--ufs-opt", "copies=1")
	return s
}

// newBucketSite has one bucket at /through, /back and /readonly, by these prefixes.
func newBucketSite(t *testing.T) (*site, *testenv.Bucket) {
	t.Helper()
	b := testenv.StartS3(t).Bucket(t, "bucket")
	s := newSite(t, func(cfg *harness.Config) { cfg.Env = append(cfg.Env, b.S3.Env()...) })
	b.Put(t, "readonly/f", []byte("old"))
	s.run(t, "ufs", "add", "/readonly", b.URI("readonly"))
	s.run(t, "ufs", "add", "/through", b.URI("through"), "--ufs-opt", "write=through")
	s.run(t, "ufs", "add", "/back", b.URI("back"), "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	return s, b
}

func (s *site) address() string { return s.gateways[0].Address("webhdfs") }
func (s *site) uri() string     { return "webhdfs://" + s.address() }

func (s *site) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.Run(bounded(t), args...)
	must.OK(t, err)
	return out
}

// caller sends requests of WebHDFS.
type caller struct {
	base   string
	query  string // is added to every request
	client *http.Client
}

func newCaller(t *testing.T, base string, through *http.Transport) caller {
	t.Helper()
	t.Cleanup(through.CloseIdleConnections)
	return caller{base: base, client: &http.Client{Transport: through, Timeout: waitTimeout}}
}

// send sends "METHOD PATH?QUERY", or "METHOD URL", and follows redirects. It returns the body, or
// the name of the exception and its message.
func (c caller) send(t *testing.T, request, body string, headers ...string) string {
	t.Helper()
	method, url, _ := strings.Cut(request, " ")
	if url[0] == '/' {
		url = c.base + "/webhdfs/v1" + url + c.query
	}
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must.OK(t, err)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if r.Header.Set(name, value); name == "Host" {
			r.Host = value
		}
	}
	answer, err := c.client.Do(r)
	must.OK(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	must.OK(t, err)
	if answer.StatusCode < http.StatusBadRequest {
		return string(text)
	}
	var e struct {
		RemoteException struct{ Exception, Message string }
	}
	must.OK(t, json.Unmarshal(text, &e)) //nolint:musttag // the names are the protocol's
	return e.RemoteException.Exception + ": " + e.RemoteException.Message
}

// play runs lines of "REQUEST [< BODY] [=> PART OF THE ANSWER]". Without a part, it wants no answer.
func (c caller) play(t *testing.T, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		request, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		request, body, _ := strings.Cut(request, " < ")
		if got := c.send(t, request, body); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s\n got %.500s\nwant %s", request, got, want)
		}
	}
}

// decode sends a request, and decodes the answer.
func (c caller) decode(t *testing.T, request string, into any) {
	t.Helper()
	if text := c.send(t, request, ""); json.Unmarshal([]byte(text), into) != nil {
		t.Fatalf("%s: %s", request, text)
	}
}

// location returns where the first request of an operation is redirected to.
func (c caller) location(t *testing.T, request string) string {
	t.Helper()
	var answer struct{ Location string }
	c.decode(t, request+"&noredirect=true", &answer)
	return answer.Location
}

// java runs a set of jars.
type java struct{ *hadoop.Java }

func newJava(t *testing.T, set string, properties map[string]string) java {
	t.Helper()
	testenv.Require(t, testenv.HadoopFS)
	j, err := hadoop.New(t.Context(), set, t.TempDir(), properties)
	must.OK(t, err)
	j.Options = testenv.JVMOptions(t, j.Jars)
	return java{j}
}

// fs runs `hadoop fs`.
func (j java) fs(t *testing.T, args ...string) string {
	t.Helper()
	out, err := j.Run(bounded(t), hadoop.FsShell, args...)
	must.OK(t, err)
	return out
}

func random(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(data)
	return data
}

// localTree writes files into a new directory.
func localTree(t *testing.T, files map[string][]byte) string {
	t.Helper()
	dir := t.TempDir()
	for name, data := range files {
		must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must.OK(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	return dir
}

// wantTree compares files below a path of the namespace.
func (s *site) wantTree(t *testing.T, dir string, files map[string][]byte) {
	t.Helper()
	for name, want := range files {
		if got := s.run(t, "cat", dir+"/"+name); got != string(want) {
			t.Errorf("%s/%s has %d bytes that differ from its %d", dir, name, len(got), len(want))
		}
	}
}

func wantText(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%q lacks %q", got, part)
		}
	}
}
