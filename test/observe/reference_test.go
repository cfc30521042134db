package observe

import (
	"flag"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testenv/reference"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

var description = regexp.MustCompile(`fqName: "(millrace_\w+)", help: (".*?"), (?:unit: "\w*", )?constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}`)

// TestMetricsReference has each role describe its metrics, also those that have no series yet.
func TestMetricsReference(t *testing.T) {
	t.Parallel()
	h := up(t, nil)
	// A master describes only what it has a series of.
	dir := t.TempDir()
	must.OK(t, os.Symlink("missing", dir+"/broken"))
	h.run(t, "ufs", "add", "/scratch", "native:")
	h.run(t, "ufs", "add", "/back", "file://"+t.TempDir(), "--ufs-opt", "write=back")
	h.run(t, "ufs", "add", "/dir", "file://"+dir)
	h.run(t, "ls", "/dir")
	h.run(t, "load", "/small")
	h.proxy.Inject(func(*http.Request, string) testenv.Fault { return testenv.Fault{Status: http.StatusForbidden} })
	h.refuses(t, "Forbidden", "sync", "/big")
	must.Eventually(t, "the leader has counted replicas and uploads", func() bool {
		text, _ := fetch(h.address(t, "master", "http"), "/metrics")
		return strings.Contains(text, "_writeback_pending_bytes") && strings.Contains(text, "_native_worker_free_bytes")
	})
	var p reference.Page
	p.Text("# Metrics", "Each role serves them at [`/metrics`](../monitoring.md#metrics-and-alerts), beside Go's `go_*` and `process_*`. "+
		"Names that end in `_total` are counters. Some have no series until their first event, and only the leader has those of "+
		"native and write-back under-stores. No label names a file or a user. [Kubernetes](../kubernetes.md) adds two for its volumes.")
	for _, role := range []string{"master", "worker", "mount", "gateway"} {
		text, err := fetch(h.address(t, role, "http"), "/debug/metric-names")
		must.OK(t, err)
		helps, labels := map[string]string{}, map[string][]string{}
		for _, m := range description.FindAllStringSubmatch(text, -1) {
			helps[m[1]], err = strconv.Unquote(m[2])
			must.OK(t, err)
			labels[m[1]] = append(labels[m[1]], matches(`(\w+)(?:="[^"]*")?(?:,|$)`, m[3]+","+m[4])...)
		}
		var rows [][]string
		for _, name := range slices.Sorted(maps.Keys(helps)) {
			rows = append(rows, []string{"`" + name + "`", strings.Join(slices.Compact(slices.Sorted(slices.Values(labels[name]))), ", "), helps[name]})
		}
		if len(rows) != len(slices.Compact(slices.Sorted(slices.Values(matches(`"(millrace_\w+)"`, text))))) {
			t.Fatalf("some descriptions were not understood:\n%s", text)
		}
		p.Text("## Of a " + role)
		p.Table([]string{"metric", "labels", "meaning"}, rows)
	}
	p.Check(t, "../../docs/reference/metrics.md", *update)
}
