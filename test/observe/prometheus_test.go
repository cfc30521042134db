package observe

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
)

const (
	alertsFile    = "../../etc/prometheus/alerts.yml"
	alertsTests   = "../../etc/prometheus/alerts_test.yml"
	dashboardFile = "../../etc/grafana/millrace.json"
)

func tool(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	return exec.Command(testenv.Tool(t, name), args...)
}

func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	cmd := tool(t, "promtool", args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %v\n%s", cmd, err, out)
	}
}

// matches returns the first group of each match.
func matches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

func TestEachAlertFires(t *testing.T) {
	t.Parallel()
	promtool(t, "", "check", "rules", alertsFile)
	promtool(t, "", "test", "rules", alertsTests)
	for _, name := range matches(`alert: (\w+)`, read(t, alertsFile)) {
		if !strings.Contains(read(t, alertsTests), name) {
			t.Errorf("%s lacks %s", alertsTests, name)
		}
	}
}

func fetch(address, page string) (string, error) {
	resp, err := http.Get("http://" + address + page)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, b)
	}
	return string(b), err
}

// prometheus is the address of a running server.
type prometheus string

func startPrometheus(t *testing.T, targets []string) (p prometheus) {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf("scrape_configs: [{job_name: millrace, scrape_interval: 1s, static_configs: [{targets: ['%s']}]}]", strings.Join(targets, "', '"))
	must.OK(t, os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600))
	r := start(t, process.Program{Binary: testenv.Tool(t, "prometheus")}, "--config.file="+dir+"/config.yml", "--storage.tsdb.path="+dir+"/data", "--web.listen-address=127.0.0.1:0")
	must.OK(t, r.Until(bounded(t), func() error {
		found := matches(`address=(127\.0\.0\.1:[1-9]\d*)\s`, read(t, r.LogFile()))
		if len(found) == 0 {
			return errors.New("the server does not listen")
		}
		p = prometheus(found[0])
		return nil
	}))
	return p
}

// yields returns nil if an expression has a result with these labels.
func (p prometheus) yields(expr string, labels ...string) error {
	expr = strings.NewReplacer("$job", "millrace", "$__rate_interval", "10m", "$__range", "10m").Replace(expr)
	text, err := fetch(string(p), "/api/v1/query?query="+url.QueryEscape(expr))
	if err != nil {
		return fmt.Errorf("%s: %w", expr, err)
	}
	if !strings.Contains(text, `"value":`) || strings.Contains(text, `"NaN"`) {
		return fmt.Errorf("%s has no value: %s", expr, text)
	}
	for _, label := range labels {
		if !strings.Contains(text, `"`+label+`":`) {
			return fmt.Errorf("%s has no label %s: %s", expr, label, text)
		}
	}
	return nil
}

// selector matches a metric's name with its label matchers.
const selector = `\b((?:millrace|process)_\w+(?:\{[^}]*\})?|up\{[^}]*\})`

func TestDashboardAndAlertsFindTheirMetrics(t *testing.T) {
	t.Parallel()
	h := up(t, nil, "--ufs-opt", "write=through")
	h.run(t, "ufs", "add", "/scratch", "native:")
	h.run(t, "ufs", "add", "/back", "file://"+t.TempDir(), "--ufs-opt", "write=back")
	var targets []string
	for _, role := range []string{"master", "worker", "mount", "gateway"} {
		targets = append(targets, h.address(t, role, "http"))
	}
	p := startPrometheus(t, targets)
	eventually(t, func() error { return p.yields("sum(millrace_ready) == 4") }) // rates need a sample from before the work
	read(t, h.point+"/big")
	read(t, h.point+"/small")
	h.shell(t, "echo hello > new")
	if _, err := fetch(h.address(t, "gateway", "s3"), "/bucket/small?versionId=1"); err == nil {
		t.Fatal("want an error of the gateway, for its panel")
	}
	eventually(t, func() error { return p.yields(fmt.Sprint("millrace_worker_ufs_read_bytes_total >= ", bigSize)) })

	var dashboard struct {
		Panels []struct {
			Targets []struct {
				Expr   string `json:"expr"`
				Legend string `json:"legendFormat"`
			} `json:"targets"`
		} `json:"panels"`
	}
	must.OK(t, json.Unmarshal([]byte(read(t, dashboardFile)), &dashboard))
	queries := map[string][]string{} // with the labels that their results must have
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			// "or vector(0)" would hide a wrong name, so each selector is also asked by itself.
			for _, s := range matches(selector, target.Expr) {
				queries[s] = append(queries[s], "job")
			}
			queries[target.Expr] = append(queries[target.Expr], matches(`\{\{(\w+)\}\}`, target.Legend)...)
		}
	}
	for _, s := range matches(`label_values\((\w+)`, read(t, dashboardFile)) {
		queries[s] = append(queries[s], "job")
	}
	for alert := range strings.SplitSeq(read(t, alertsFile), "- alert:") {
		for _, s := range matches(selector, alert) {
			queries[s] = slices.Concat(queries[s], matches(`\$labels\.(\w+)`, alert))
		}
	}
	if t.Logf("%d queries", len(queries)); len(queries) < 80 {
		t.Fatal("the files were not understood")
	}
	eventually(t, func() (missing error) {
		for expr, labels := range queries {
			if err := p.yields(expr, labels...); err != nil {
				missing = errors.Join(missing, err)
			} else {
				delete(queries, expr)
			}
		}
		return missing
	})

	for _, target := range targets {
		metrics, err := fetch(target, "/metrics")
		must.OK(t, err)
		promtool(t, metrics, "check", "metrics") // names, units and help
		if found := matches(`(="[^"]*\b(?:big|small)")`, metrics); found != nil {
			t.Errorf("names of files are labels, which are then not bounded: %q", found)
		}
	}
}
