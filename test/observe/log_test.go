package observe

import (
	"net/http"
	"regexp"
	"testing"

	"millrace/internal/must"
)

func TestLogLevelChangesAtRunTime(t *testing.T) {
	t.Parallel()
	h := up(t, nil, "--num-workers", "1", "--log-format", "json")
	h.run(t, "log-level", "debug", "--only", "worker", "--for", "1h")
	out := h.run(t, "log-level", "--data-dir", h.Data)
	if !regexp.MustCompile(`^ROLE.*\ngateway .* info +-\nmaster .* info +-\nmount .* info +-\nworker .* debug +2.*\n$`).MatchString(out) {
		t.Errorf("want only the worker at debug, for a time:\n%s", out)
	}
	h.refuses(t, "want debug", "log-level", "loud")
	h.refuses(t, "no such process", "log-level", "debug", "--only", "wroker")

	req, err := http.NewRequest(http.MethodPut, "http://"+h.address(t, "master", "http")+"/debug/log-level?level=debug", http.NoBody)
	must.OK(t, err)
	req.Host = "page.example"
	resp, err := http.DefaultClient.Do(req)
	must.OK(t, err)
	if resp.Body.Close(); resp.StatusCode != http.StatusForbidden {
		t.Errorf("under a web page's name: %s", resp.Status)
	}

	must.OK(t, h.Terminate(waitTimeout))
	awaitObject(t, h.LogFile(), "instance", "worker-0", "level", "DEBUG", "msg", "role stops")
	for _, line := range objects(t, h.LogFile()) {
		if line["level"] == "DEBUG" && line["instance"] != "worker-0" {
			t.Errorf("another process logs at debug: %v", line)
		}
	}
}
