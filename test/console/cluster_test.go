package console

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"millrace/client"
	"millrace/gateway/console"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/internal/testmode"
	"millrace/launch"
	"millrace/launch/process"
	"millrace/tier"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// cluster is `up` in this process, and somebody who calls its API.
type cluster struct {
	t           *testing.T
	files, data string // directories
	url         string
	http        *http.Client
	header      map[string]string
	spec        *spec
}

// spec is the OpenAPI file.
type spec struct {
	Paths map[string]map[string]struct {
		Responses map[string]struct {
			Content map[string]struct {
				Schema jsonschema.Schema `json:"schema"`
			} `json:"content"`
		} `json:"responses"`
	} `json:"paths"`
	Components struct {
		Schemas map[string]*jsonschema.Schema `json:"schemas"`
	} `json:"components"`

	succeeded map[string]bool                 // by method and route
	resolved  map[string]*jsonschema.Resolved // by the schema's JSON: resolving costs far more than a call
}

// readSpec also forbids fields that the file does not name.
func readSpec() *spec {
	s := &spec{succeeded: map[string]bool{}, resolved: map[string]*jsonschema.Resolved{}}
	must(0, json.Unmarshal(bytes.ReplaceAll(must(console.OpenAPI()), []byte("#/components/schemas"), []byte("#/$defs")), s))
	for _, schema := range s.Components.Schemas {
		schema.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}
	return s
}

func (s *spec) routes() (all []string) {
	for path, methods := range s.Paths {
		for method := range methods {
			all = append(all, strings.ToUpper(method)+" "+path)
		}
	}
	return all
}

var jobID = regexp.MustCompile(`^/(jobs|schedules)/[^/]+`)

// check returns how an answer differs from what the file promises.
func (s *spec) check(resp *http.Response, body string) error {
	method, contentType := resp.Request.Method, resp.Header.Get("Content-Type")
	route := jobID.ReplaceAllString(strings.TrimPrefix(resp.Request.URL.Path, "/api/v1"), "/$1/{id}")
	content, described := s.Paths[route][strings.ToLower(method)].Responses[strconv.Itoa(resp.StatusCode)].Content[contentType]
	switch {
	case described:
		s.succeeded[method+" "+route] = true
	case resp.StatusCode >= 400 && contentType == "application/problem+json":
		content.Schema.Ref = "#/$defs/Problem"
	default:
		return fmt.Errorf("%s of %s is not described", resp.Status, contentType)
	}
	schema := string(must(json.Marshal(&content.Schema)))
	if s.resolved[schema] == nil {
		content.Schema.Defs = s.Components.Schemas
		s.resolved[schema] = must(content.Schema.Resolve(nil))
	}
	var v any
	if err := json.Unmarshal([]byte(body), &v); err != nil {
		return err
	}
	return s.resolved[schema].Validate(v)
}

func start(t *testing.T, configure func(*launch.Settings)) cluster {
	c := cluster{t: t, files: t.TempDir(), data: t.TempDir(), http: daemon.OpsClient(security.Transport{}), spec: readSpec()}
	for _, name := range []string{"a/1", "a/2/deep", "a/3 %&+\n", "a/4\xff", "hidden/x"} {
		c.write(name)
	}
	s := launch.DefaultSettings()
	for _, address := range []*string{&s.Master.Listen, &s.Master.RaftListen, &s.Master.HTTPListen, &s.Worker.Listen, &s.Worker.DataListen, &s.Worker.HTTPListen} {
		*address = "127.0.0.1:0"
	}
	s.Cluster.Masters, s.Gateway.Enabled, s.Security.Dir, s.Security.LocalRoots = nil, false, t.TempDir(), []string{c.files}
	s.Master, s.Worker, s.Client = testmode.WithTimers("master", s.Master), testmode.WithTimers("worker", s.Worker), testmode.WithTimers("client", s.Client)
	configure(s)
	cache := tier.DefaultConfig()
	cache.Dir, cache.Capacity = t.TempDir(), 256<<20
	plan := launch.Plan{URI: "file://" + c.files, DataDir: c.data, Caches: []tier.Config{cache}, MemoryGiven: true}
	ready := make(chan launch.Running)
	go func() {
		defer close(ready)
		err := launch.Up(t.Context(), s, launch.Deps{Log: slog.New(slog.DiscardHandler), Version: "test"}, plan, func(r launch.Running) error {
			ready <- r
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}()
	running, ok := <-ready
	if !ok {
		t.FailNow()
	}
	t.Cleanup(func() { <-ready })
	c.url = "http://" + running.MasterHTTP
	return c
}

// write makes a file of 5 bytes.
func (c cluster) write(name string) {
	p := filepath.Join(c.files, name)
	must(0, errors.Join(os.MkdirAll(filepath.Dir(p), 0o755), os.WriteFile(p, []byte("12345"), 0o644)))
}

// sdk connects without the API.
func (c cluster) sdk(through security.Transport) *client.Client {
	cfg := testmode.WithTimers("client", client.DefaultConfig())
	cfg.Masters, cfg.Security = []string{must(process.Addresses(c.data, "master"))["grpc"]}, through
	cfg.Mount = &client.MountPlace{Host: "trainer", Point: "/mnt", Path: "/a"}
	sdk := must(client.Dial(c.t.Context(), cfg, slog.New(slog.DiscardHandler), nil))
	c.t.Cleanup(func() { sdk.Close() })
	return sdk
}

func (c cluster) with(header, value string) cluster {
	c.header = map[string]string{header: value}
	return c
}

func (c cluster) through(t security.Transport) cluster {
	c.http = daemon.OpsClient(t)
	return c
}

func (c cluster) send(method, path, body string) (*http.Response, string) {
	req := must(http.NewRequestWithContext(c.t.Context(), method, c.url+path, strings.NewReader(body)))
	for name, value := range c.header {
		req.Header.Set(name, value)
	}
	req.Host = c.header["Host"]
	resp := must(c.http.Transport.RoundTrip(req))
	defer resp.Body.Close()
	return resp, string(must(io.ReadAll(resp.Body)))
}

// call sends "METHOD PATH BODY", and wants a status and parts of the answer. Of events, it
// takes the last one.
func (c cluster) call(request string, status int, parts ...string) string {
	c.t.Helper()
	words := append(strings.SplitN(request, " ", 3), "")
	resp, body := c.send(words[0], "/api/v1"+words[1], words[2])
	events := strings.Split(body, "event: message\ndata: ")
	body = events[len(events)-1]
	if resp.StatusCode != status || slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(body, p) }) {
		c.t.Errorf("%.100s: %s %s, want %d with %q", request, resp.Status, body, status, parts)
	}
	if err := c.spec.check(resp, body); err != nil {
		c.t.Errorf("%.100s: %v", request, err)
	}
	return body
}

// await asks until the answer has a part.
func (c cluster) await(request, part string) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !strings.Contains(c.call(request, 200), part); time.Sleep(50 * time.Millisecond) {
		if c.t.Failed() || time.Now().After(end) {
			c.t.Fatalf("%s lacks %s: %s", request, part, c.call(request, 200))
		}
	}
}

func field(body, name string) string {
	var object map[string]any
	must(0, json.Unmarshal([]byte(body), &object))
	value, _ := object[name].(string)
	return value
}
