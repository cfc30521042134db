//go:build fullflow

package s3clients_test

import (
	"context"
	"fmt"
	"io"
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
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// suiteBuckets is more than the number of buckets that one test makes, which it counts from 1.
const suiteBuckets = 20

// TestFullFlow runs the tests of `versitygw test full-flow`. Exactly those in testdata/full-flow.txt
// fail. Each has a process of its own, since some panic at an answer that they do not expect.
func TestFullFlow(t *testing.T) {
	w, _ := newWritableWorld(t)
	list, err := os.ReadFile("testdata/full-flow.txt")
	must.OK(t, err)
	patterns := strings.Fields(regexp.MustCompile(`#.*`).ReplaceAllString(string(list), ""))
	names, listed := fullFlowNames(t), map[string]bool{}
	for _, p := range patterns {
		before := len(listed)
		for _, name := range names {
			if ok, _ := path.Match(p, name); ok {
				listed[name] = true
			}
		}
		if len(listed) == before {
			t.Errorf("%s is in the list, and adds no test to it", p)
		}
	}
	t.Logf("%d tests, of which %d are to fail", len(names), len(listed))
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gateway := startGateway(t, w.client, func(c *s3.Config) {
				c.CredentialsFile = keysFile(t)
				for i := range suiteBuckets {
					c.Buckets = append(c.Buckets, fmt.Sprintf("test-bucket-%d=/%s-%[1]d", i, name))
				}
			})
			switch out, err := suite(t, withBuckets(t, gateway), name); {
			case err == nil && listed[name]:
				t.Error("it passes: take it off the list")
			case err != nil && !listed[name]:
				t.Errorf("%v: %.700q", err, out)
			}
		})
	}
}

// fullFlowNames returns the tests of full-flow, as it names them while a server refuses them all.
func fullFlowNames(t *testing.T) (names []string) {
	t.Helper()
	refusing := httptest.NewServer(http.NotFoundHandler())
	defer refusing.Close()
	out, err := suite(t, refusing.URL, "full-flow")
	for _, m := range regexp.MustCompile(`RUN +(\S+)`).FindAllStringSubmatch(out, -1) {
		names = append(names, m[1])
	}
	if len(names) == 0 || !strings.Contains(out, "RAN: ") {
		t.Fatalf("the suite did not end: %v\n%s", err, out[max(len(out)-3000, 0):])
	}
	// These print a name that is not that of their command.
	names = append(names, "CompleteMultipartUpload_should_calculate_the_final_checksum_full_object", "CopyObject_copy_source_starting_with_slash",
		"DeleteObjects_non_existing_objects", "GetBucketTagging_non_existing_bucket", "GetObjectTagging_success",
		"PutObjectLockConfiguration_invalid_mode", "UnsignedStreamingPayloadTrailer_UploadPart_no_trailer_full_object")
	help, err := suite(t, refusing.URL, "--help")
	must.OK(t, err)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(help, " "+name+" ") })
	slices.Sort(names)
	return slices.Compact(names)
}

// suite runs a test or a group of them, and returns what it prints, without colors.
func suite(t *testing.T, endpoint, name string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Getenv(testenv.ServerEnv), "test", "--endpoint", endpoint, name)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"HOME=" + cmd.Dir, "AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey, "AWS_EC2_METADATA_DISABLED=true"}
	out, err := cmd.CombinedOutput()
	return regexp.MustCompile("\x1b\\[[0-9]+m").ReplaceAllString(string(out), ""), err
}

// withBuckets returns the URL of a proxy to a gateway that has the suite's buckets already. It
// changes two answers, so that making and deleting one of them succeeds. It also adds the period
// that the suite wants after one of Amazon's messages, or tests of conditions would end early.
func withBuckets(t *testing.T, gateway string) string {
	t.Helper()
	target, err := url.Parse(gateway)
	must.OK(t, err)
	transport := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	server := httptest.NewServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Host, r.Out.URL.RawQuery = r.In.Host, r.In.URL.RawQuery
		},
		ModifyResponse: func(resp *http.Response) error {
			switch r := resp.Request; {
			case resp.StatusCode == http.StatusPreconditionFailed:
				defer resp.Body.Close()
				body, err := io.ReadAll(resp.Body)
				resp.Header.Del("Content-Length")
				resp.Body = io.NopCloser(strings.NewReader(strings.Replace(string(body), "hold<", "hold.<", 1)))
				return err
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
