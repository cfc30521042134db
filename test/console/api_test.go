package console

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"millrace/internal/security"
	"millrace/launch"
)

// TestEveryRoute fails for a new route until it is used here.
func TestEveryRoute(t *testing.T) {
	t.Parallel()
	c := start(t, func(*launch.Settings) {})
	must(0, os.WriteFile(c.files+"/hidden/x", make([]byte, 16<<20), 0o644)) // for a load that takes long
	c.call("GET /session", 200, `"security":"off"`, `"level":"admin"`)
	c.call("GET /masters", 200, `"leader"`)
	c.call("GET /workers", 200, `"capacity_bytes":268435456`)
	c.call("GET /ufs", 200, c.files)
	c.call("GET /health", 200, "serves reads", "no master or worker reports errors")
	c.call("GET /health?probe=true", 200, "serves the masters and 1 worker")
	c.call("GET /jobs", 200, "[]")
	c.call("GET /rules", 200, "[]")
	c.call("POST /flush?path=/a", 200, `"flushed":true`)
	c.call("GET /pending?path=/&failed=true", 200, `{"changes":[]}`)
	c.call("GET /pending?path=/&after=!", 400, "the page before")
	c.call("DELETE /pending?path=/a&all=true", 200, `"count":0`)

	next := ""
	for _, want := range []string{`"/a/1"`, `"/a/2"`, `"/a/3 %`, `"path_base64":"L2EvNP8="`} {
		next = field(c.call("GET /ls?path=/a&limit=1&after="+next, 200, want), "next")
	}
	if next != "" {
		t.Errorf("the last page is followed by %q", next)
	}
	c.call("GET /ls?path=/a&prefix=2&recursive=true", 200, `[{"path":"/a/2/deep"`)
	must(0, syscall.Mkfifo(c.files+"/hidden/pipe", 0o600))
	c.call("GET /ls?path=/hidden", 200, `"left_out":[{"path":"/hidden/pipe"`)
	c.call("GET /stat?path=/a/3+%25%26%2B%0A", 200, `"cached_bytes":0`)

	job := "/jobs/" + field(c.call(`POST /jobs {"paths":["/a/1","/x","/y"],"paths_base64":["L2EvNP8="],"globs":["/a/3*"]}`, 201), "id")
	c.call("GET "+job+"/events", 200, `"state":"failed"`, `"loaded":3,`, `"failed":2`)
	c.call("GET "+job, 200, `"state":"failed"`)
	first, second := c.call("GET "+job+"/failures?limit=1", 200, `"more":true`), c.call("GET "+job+"/failures?offset=1", 200, `"more":false`)
	if both := first + second; strings.Count(both, `"/x"`) != 1 || strings.Count(both, `"/y"`) != 1 {
		t.Errorf("the failures are %s", both)
	}
	c.call("GET /jobs/"+field(c.call("POST "+job+"/retry", 201), "id")+"/events", 200, `"files":{"listed":2,`)
	slow := field(c.call(`POST /jobs {"paths":["/hidden"],"options":{"bandwidth":65536}}`, 201), "id")
	c.call("PATCH /jobs/"+slow+` {"concurrency":2}`, 200)
	c.call("POST /jobs/"+slow+"/cancel", 200, `"state":"canceled"`)
	yearly := field(c.call(`POST /jobs {"paths":["/a/1"],"every":"@every 9000h","on_change":true}`, 201), "id")
	c.call("GET /jobs/"+yearly+"/events", 200, `"state":"succeeded"`)
	c.call("PATCH /jobs/"+yearly+` {"bandwidth":70000}`, 200)
	c.call("GET /schedules", 200, `"options":{"bandwidth":70000},"every":"@every 9000h","on_change":true`)
	c.call("DELETE /schedules/"+yearly, 200, yearly)
	c.call("GET /schedules", 200, "[]")
	c.await("GET /stat?path=/a/4%FF", `"index":0,"cached_bytes":5`)
	c.call("GET /du?path=/a", 200, `"files":4,"bytes":20,"cached_bytes":15`)
	c.call("GET /du?path=/a&max_files=1", 200, `"files":1,"bytes":5,"cached_bytes":5,"copy_bytes":0,"truncated":true`)
	c.call("GET /cached?path=/a", 200, `"files":3,"bytes":15`)

	c.call("POST /pin?path=/a", 200, `"pin":"yes"`)
	c.call(`PATCH /rules?path=/a {"settings":{"expire":"7d"}}`, 200, `"expire":`, `"pin":"yes"`)
	c.call("GET /status", 200, `"serving":true`, `"pin":"yes"`)
	c.call("POST /unpin?path=/a", 200, `"settings":{"expire":"7d"}`)
	c.call("DELETE /rules?path=/a", 200, `"settings":{}`)
	c.call("POST /free?path=/a", 200, `"files":3`)
	c.call("GET /cached?path=/a", 200, `"workers":[]`)

	mount := c.sdk(security.Transport{})
	mount.CountPassed(7777)
	c.await("GET /mounts", `"kind":"mount","host":"trainer","at":"/mnt","path":"/a"`)
	c.await("GET /activity", `"bytes_served":7777,"bytes_hit":7777`)
	c.call("GET /activity?minutes=1440&workers=true", 200, `"step_ms":480000`, `"bytes_served":7777`, `"uptime_ms":`, `"leader_since":`)

	for _, route := range c.spec.routes() {
		if !c.spec.succeeded[route] {
			t.Errorf("%s was not tested", route)
		}
	}
}

func TestMistakesAndOtherSites(t *testing.T) {
	t.Parallel()
	c := start(t, func(s *launch.Settings) { s.Master.Console.HostNames = []string{"cache.test"} })
	c.call("GET /stat?path=/none", 404, `"kind":"not_found"`, "/none")
	c.call("GET /ls?path=/a/1", 400, `"kind":"not_dir"`)
	c.call("GET /jobs/none/events", 404)
	c.call("GET /nothing", 404, "openapi.json")
	c.call("GET /free?path=/", 405, "POST")
	c.call("POST /jobs "+strings.Repeat(" ", 4<<20+1), 413)
	for _, request := range []string{
		"POST /free", "POST /free?path=", "POST /free?path=a", "POST /free?path=/a&path=/", "POST /free?path=/&dry=true", "POST /free?path=%zz",
		"GET /ls?path=/&limit=0", "GET /ls?path=/&limit=10001", "GET /ls?path=/&after=/a", "GET /ls?path=/&recursive=1", "GET /jobs/%FF",
		"POST /pin?path=/a&medium=tape", "POST /pin?path=/a&medium=%FF", `PATCH /rules?path=/a {"settings":{"color":"red"}}`,
		"POST /jobs", "POST /jobs {}", `POST /jobs {"path":"/a"}`, `POST /jobs {"paths":["/a"]}{}`, `POST /jobs {"paths_base64":["!"]}`,
		`POST /jobs {"paths":["/a"],"options":{"replicas":-1}}`, `POST /jobs {"paths":["/a"],"every":"often"}`,
		"GET /activity?minutes=1441", "PATCH /jobs/x {}",
	} {
		c.call(request, 400, `"kind":"invalid"`)
	}
	for _, host := range []string{"localhost:1", "[::1]:1", "Cache.Test"} {
		c.with("Host", host).call("GET /status", 200)
	}
	c.with("Host", "other.test").call("GET /status", 403, "master.console.host_names")
	c.with("Origin", "http://other.test").call("POST /free?path=/", 403)
	c.with("Sec-Fetch-Site", "cross-site").call("GET /du?path=/", 403)
	c.with("Origin", c.url).call("POST /free?path=/", 200)
	for path, status := range map[string]int{"/": 200, "/web/main.js": 200, "/api/v1/openapi.json": 200, "/web/pages": 404} {
		resp, _ := c.send("GET", path, "")
		if resp.StatusCode != status || !strings.HasPrefix(resp.Header.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: %s, %v", path, resp.Status, resp.Header)
		}
	}
}

func TestSwitchedOff(t *testing.T) {
	t.Parallel()
	c := start(t, func(s *launch.Settings) { s.Master.Console.Enabled = false })
	for path, status := range map[string]int{"/": 404, "/api/v1/status": 404, "/metrics": 200} {
		if resp, _ := c.send("GET", path, ""); resp.StatusCode != status {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}
