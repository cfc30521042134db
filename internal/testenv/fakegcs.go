package testenv

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const fakeGCS, gcsBucket = "fake-gcs-server", "bucket"

// StartFakeGCS starts an emulator of Google Cloud Storage, which needs no credentials.
func StartFakeGCS(tb testing.TB) *Cloud {
	tb.Helper()
	return startCloud(tb, fakeGCS, LaunchFakeGCS)
}

// LaunchFakeGCS is StartFakeGCS outside tests, without a proxy. The caller stops it.
func LaunchFakeGCS(ctx context.Context, dir string) (*Emulator, error) {
	e, err := launchEmulator(ctx, fakeGCS, dir, func(host, port string) []string {
		return []string{"-scheme=http", "-host=" + host, "-port=" + port, "-public-host=" + host, "-backend=memory", "-log-level=error", "-data=" + filepath.Join(dir, "none")}
	})
	if err != nil {
		return nil, err
	}
	e.URI = "gs://" + gcsBucket
	e.Options = func(url string) map[string]string { return map[string]string{"anonymous": "true", "endpoint": url} }
	e.download = func(key string) string { return gcsObjects + url.PathEscape(key) + "?alt=media" }
	e.upload = func(key string) (string, string) {
		return http.MethodPost, "/upload/storage/v1/b/" + gcsBucket + "/o?uploadType=media&name=" + url.QueryEscape(key)
	}
	e.amend = func(emulator http.Handler) http.Handler { return &gcs{emulator: emulator} }
	const bucket = `{"name":"` + gcsBucket + `"}`
	return e.orStop(e.do(ctx, http.MethodPost, e.URL+"/storage/v1/b", http.Header{}, strings.NewReader(bucket), int64(len(bucket)), io.Discard))
}

// gcs adds the preconditions that fake-gcs-server ignores, its paging of prefixes, the limit of a compose, and the XML API's error documents.
type gcs struct {
	emulator http.Handler
	changing sync.Mutex
}

const gcsObjects = "/storage/v1/b/" + gcsBucket + "/o/"

func (g *gcs) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if key, isRead := strings.CutPrefix(r.URL.Path, "/"+gcsBucket+"/"); isRead {
		if status := g.check(r, url.PathEscape(key), r.Header.Get("X-Goog-If-Generation-Match")); status != 0 {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", map[int]string{http.StatusNotFound: "NoSuchKey", http.StatusPreconditionFailed: "PreconditionFailed"}[status])
			return
		}
	}
	if r.Method == http.MethodGet && r.URL.Path+"/" == gcsObjects {
		g.list(w, r)
		return
	}
	if r.Method != http.MethodGet {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		g.changing.Lock()
		defer g.changing.Unlock()
		if status := g.checkChange(r, body); status != 0 {
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"error":{"message":%q}}`, http.StatusText(status))
			return
		}
	}
	g.emulator.ServeHTTP(w, r)
}

// list takes the prefixes of later pages out of a page.
func (g *gcs) list(w http.ResponseWriter, r *http.Request) {
	answer := ask(r.Context(), g.emulator, http.MethodGet, r.URL.String(), nil, "")
	var page struct {
		Kind     string          `json:"kind"`
		Token    string          `json:"nextPageToken,omitempty"` // a name
		Prefixes []string        `json:"prefixes,omitempty"`
		Items    json.RawMessage `json:"items,omitempty"`
	}
	if answer.Code != http.StatusOK || json.Unmarshal(answer.Body.Bytes(), &page) != nil {
		http.Error(w, answer.Body.String(), answer.Code)
		return
	}
	page.Prefixes = slices.DeleteFunc(page.Prefixes, func(dir string) bool { return page.Token != "" && dir > page.Token })
	_ = json.NewEncoder(w).Encode(page) //nolint:errchkjson // the client tells
}

// checkChange returns the status by which the service refuses a request, or 0.
func (g *gcs) checkChange(r *http.Request, body []byte) int {
	rest, ok := strings.CutPrefix(r.URL.EscapedPath(), gcsObjects)
	name, verb, _ := strings.Cut(rest, "/")
	want := r.URL.Query().Get("ifGenerationMatch")
	if !ok {
		return 0
	} else if verb == "" {
		return g.check(r, name, want)
	}
	status := 0
	if verb == "compose" {
		var compose struct {
			Sources []struct{ Name string } `json:"sourceObjects"`
		}
		if json.Unmarshal(body, &compose) != nil || len(compose.Sources) > 32 { //nolint:musttag // case does not matter
			return http.StatusBadRequest
		}
		for _, source := range compose.Sources {
			status = cmp.Or(status, g.check(r, url.PathEscape(source.Name), ""))
		}
	} else {
		status, name = g.check(r, name, r.URL.Query().Get("ifSourceGenerationMatch")), verb[strings.LastIndexByte(verb, '/')+1:]
	}
	if status == 0 && want != "" && g.generation(r, name) != want {
		return http.StatusPreconditionFailed
	}
	return status
}

// check is checkChange for an object that must exist, with a generation unless want is empty.
func (g *gcs) check(r *http.Request, escaped, want string) int {
	switch found := g.generation(r, escaped); {
	case found == "0":
		return http.StatusNotFound
	case want != "" && want != found:
		return http.StatusPreconditionFailed
	default:
		return 0
	}
}

func (g *gcs) generation(r *http.Request, escaped string) string {
	var o struct {
		Generation string `json:"generation"`
	}
	_ = json.Unmarshal(ask(r.Context(), g.emulator, http.MethodGet, gcsObjects+escaped, nil, "").Body.Bytes(), &o) // there is none then
	return cmp.Or(o.Generation, "0")
}
