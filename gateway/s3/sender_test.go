package s3

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/gateway/internal/httpd"
)

// TestCheckSender: which requests are answered without keys.
func TestCheckSender(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/o", []byte("x"))
	base := serve(t, c, func(cfg *Config) { cfg.HostNames = []string{"Cache.example.com"} })
	for _, tc := range []struct {
		target string
		header string
		want   string // code; empty: it is answered
	}{
		{"/b/o", "Host: 127.0.0.1:7790", ""},
		{"/b/o", "Host: localhost:7790", ""},
		{"/b/o", "Host: [::1]:7790", ""},
		{"/b/o", "Host: [::1]", ""},
		{"/b/o", "Host: cache.example.com", ""},
		{"/b/o", "Host: s3.localhost", ""},
		{"/o", "Host: b.localhost:7790", ""},
		{"/o", "Host: b.s3.localhost", ""},
		{"/o", "Host: b.cache.example.com.", ""},
		{"/b/o", "Host: evil.example.com", codeAccessDenied},
		{"/b/o", "Host: localhost.example.com", codeAccessDenied},
		{"/b/o", "Host: mylocalhost", codeAccessDenied},
		{"/b/o", "Origin: http://evil.example.com", codeAccessDenied},
		{"/b/o", "Origin: null", codeAccessDenied},
		{"/b/o", "Sec-Fetch-Site: cross-site", codeAccessDenied},
		{"/b/o", "Sec-Fetch-Site: same-origin", codeAccessDenied},
		{"/b/o", "Sec-Fetch-Site: none", ""},
		{"/b/o", "User-Agent: millrace", "LoopDetected"},
		{"/b/o", "User-Agent: aws-sdk-go-v2/1.47.7 ua/2.1 os/linux lang/go#1.26 app/millrace api/s3#1.114.8", "LoopDetected"},
		{"/b/o", "User-Agent: aws-sdk-go-v2/1.47.7 app/millrace-user", ""},
		{"/b/o", "Authorization: AWS4-HMAC-SHA256 of anybody", ""},
	} {
		if got := ask(t, http.MethodGet, base+tc.target, tc.header); got.code() != tc.want || (tc.want == "") != (got.body == "x") {
			t.Errorf("%s: %d %s, want %q", tc.header, got.status, got.body, tc.want)
		}
	}
	if got := ask(t, http.MethodGet, base+"/b/o", "X-Long: "+strings.Repeat("x", httpd.MaxHeader+8<<10)); got.status != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("a header of any length is taken: %d", got.status)
	}
	for _, method := range []string{http.MethodPut, http.MethodDelete, http.MethodPost} {
		if got := ask(t, method, base+"/b/o"); got.code() != codeAccessDenied || !strings.Contains(got.body, "read-only") {
			t.Errorf("%s: %s", method, got.body)
		}
	}
}

// TestKeysAreWanted: on an address that others reach there must be keys, and with keys each request
// must be signed.
func TestKeysAreWanted(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/o", []byte("x"))
	log := slog.New(slog.DiscardHandler)
	cfg := DefaultConfig()
	if _, err := New(cfg, c, anyAddress{listen(t, "127.0.0.1:0")}, log, nil); err == nil || !strings.Contains(err.Error(), "credentials_file") {
		t.Errorf("without keys it serves everybody: %v", err)
	}
	cfg.CredentialsFile = writeKeys(t, "[a]\naws_access_key_id = a\naws_secret_access_key = b\n", 0o600)
	if _, err := New(cfg, c, anyAddress{listen(t, "127.0.0.1:0")}, log, nil); err != nil {
		t.Error(err)
	}
	base := serve(t, c, func(to *Config) { *to = cfg })
	if got := ask(t, http.MethodGet, base+"/b/o"); got.code() != codeAccessDenied {
		t.Errorf("an unsigned request gets %d %s", got.status, got.body)
	}
}

// TestTooManyRequests: those above the limit wait for the others.
func TestTooManyRequests(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/o", []byte("x"))
	first, hold := make(chan struct{}, 8), make(chan struct{})
	c.onOpen = func(string) { first <- struct{}{}; <-hold }
	base := serve(t, c, func(cfg *Config) { cfg.MaxRequests = 1 })
	answers := make(chan answer, 2)
	for range 2 {
		go func() { answers <- ask(t, http.MethodGet, base+"/b/o") }()
	}
	<-first
	select {
	case <-first:
		t.Error("two requests are answered at once")
	case <-time.After(50 * time.Millisecond):
	}
	close(hold)
	for range 2 {
		if got := <-answers; got.body != "x" {
			t.Errorf("got %d %s", got.status, got.body)
		}
	}
}

// gathered returns the sum of a counter over its labels.
func gathered(t *testing.T, reg prometheus.Gatherer, name string) (sum float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

func TestMetrics(t *testing.T) {
	c := newFakeCluster(t)
	c.lends = true
	c.put("/m/o", pattern(100<<10))
	reg := prometheus.NewRegistry()
	s, err := New(DefaultConfig(), c, listen(t, "127.0.0.1:0"), slog.New(slog.DiscardHandler), reg)
	if err != nil {
		t.Fatal(err)
	}
	base := run(t, s)
	ask(t, http.MethodGet, base+"/b/o")
	ask(t, http.MethodGet, base+"/b/missing")
	// A request is counted when its answer has left.
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if gathered(t, reg, "millrace_gateway_s3_requests_total") == 2 && gathered(t, reg, "millrace_gateway_s3_sent_bytes_total") == 100<<10 {
			return
		}
	}
	t.Error("the requests are not counted")
}

func TestValidate(t *testing.T) {
	cfg := DefaultConfig()
	if err := cfg.Validate(); err != nil {
		t.Error(err)
	}
	cfg = Config{Buckets: []string{"a", "b=c", "c=/x", "c=/y", "d/e=/x"}, HostNames: []string{"1.2.3.4", "a:1"}}
	err := cfg.Validate()
	if err == nil {
		t.Fatal("anything goes")
	}
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != 8 {
		t.Errorf("%d mistakes:\n%v", len(lines), err)
	}
	for _, line := range lines {
		if !strings.HasPrefix(line, "gateway.s3.") {
			t.Errorf("%q does not begin with its key", line)
		}
	}
}
