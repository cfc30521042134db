package s3clients_test

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"millrace/gateway/s3"
	"millrace/internal/testenv"
)

var fullFlow = flag.Bool("full-flow", false, "run versitygw's suite against the gateway")

// suiteBuckets is more than the number of buckets that the suite makes, which it counts from 1.
const suiteBuckets = 1500

// TestFullFlow runs `versitygw test full-flow`. Exactly the tests of testdata/full-flow.txt fail.
func TestFullFlow(t *testing.T) {
	if !*fullFlow {
		t.Skip("`make test-s3-suite` runs it")
	}
	w, _ := newWritableWorld(t)
	w.gateway = startGateway(t, w.client, func(c *s3.Config) {
		c.CredentialsFile = keysFile(t)
		for i := range suiteBuckets {
			c.Buckets = append(c.Buckets, fmt.Sprintf("test-bucket-%d=/%[1]d", i))
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 25*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Getenv(testenv.ServerEnv), "test", "--endpoint", withBuckets(t, w.gateway), "full-flow")
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"HOME=" + cmd.Dir, "AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey, "AWS_EC2_METADATA_DISABLED=true"}
	raw, err := cmd.CombinedOutput()
	out := regexp.MustCompile("\x1b\\[[0-9]+m").ReplaceAllString(string(raw), "")
	summary := regexp.MustCompile(`RAN: \d+ PASS: [1-9].*`).FindString(out)
	if summary == "" {
		t.Errorf("the suite did not end: %v\n%s", err, out[max(len(out)-3000, 0):])
	}
	t.Log(summary)
	if failure := regexp.MustCompile(`.*failed to delete the bucket.*`).FindString(out); failure != "" {
		t.Error(failure)
	}
	list, err := os.ReadFile("testdata/full-flow.txt")
	must(t, err)
	patterns := strings.Fields(regexp.MustCompile(`#.*`).ReplaceAllString(string(list), ""))
	used := map[int]bool{}
	for _, m := range regexp.MustCompile(`(?m)^(PASS|FAIL) ([^:\s]+).*`).FindAllStringSubmatch(out, -1) {
		i := slices.IndexFunc(patterns, func(p string) bool {
			ok, _ := path.Match(p, m[2])
			return ok
		})
		if used[i] = true; (i >= 0) != (m[1] == "FAIL") {
			t.Errorf("not as the list says: %s", m[0])
		} else if i < 0 && testing.Verbose() {
			t.Log(m[0])
		}
	}
	for i, p := range patterns {
		if !used[i] {
			t.Errorf("%s is in the list, and names no test", p)
		}
	}
}

// withBuckets returns the URL of a proxy to a gateway that has the suite's buckets already. It
// changes two answers, so that making and deleting one of them succeeds.
func withBuckets(t *testing.T, gateway string) string {
	t.Helper()
	target, err := url.Parse(gateway)
	must(t, err)
	transport := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	server := httptest.NewServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Host, r.Out.URL.RawQuery = r.In.Host, r.In.URL.RawQuery
		},
		ModifyResponse: func(resp *http.Response) error {
			switch r := resp.Request; {
			case r.URL.RawQuery != "" || strings.Contains(strings.Trim(r.URL.Path, "/"), "/"):
				return nil
			case r.Method == http.MethodPut && resp.StatusCode == http.StatusConflict:
				resp.StatusCode = http.StatusOK
			case r.Method == http.MethodDelete && resp.StatusCode == http.StatusNotImplemented:
				resp.StatusCode = http.StatusNoContent
			default:
				return nil
			}
			defer resp.Body.Close()
			resp.Header.Del("Content-Length")
			resp.Body = http.NoBody
			return nil
		},
	})
	t.Cleanup(server.Close)
	return server.URL
}
