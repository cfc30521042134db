package relay

import (
	"bytes"
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// The tests assert lower bounds on time, which hold on a busy machine too.

// echo starts a relay to a server that answers with the request's Host and body.
func echo(t *testing.T, link Link) (*Relay, *http.Client) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(append([]byte(r.Host), body...))
	}))
	t.Cleanup(server.Close)
	r, err := Start(t.Context(), "127.0.0.1", server.URL, link)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // with the client's connection still open
		if err := r.Stop(); err != nil {
			t.Error(err)
		}
	})
	return r, &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxConnsPerHost: 1, ExpectContinueTimeout: time.Hour}}
}

// ask makes one request, checks the answer, and returns how long it took.
func ask(t *testing.T, r *Relay, c *http.Client, method, path string, body []byte, header http.Header) time.Duration {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.URL()+path, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = header
	began := time.Now()
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if want := strings.TrimPrefix(r.URL(), "http://") + string(body); err != nil || string(got) != want {
		t.Fatalf("%s %s: %d bytes, %v; want the relay's address and the body, %d bytes", method, path, len(got), err, len(want))
	}
	return time.Since(began)
}

func TestRelayDelaysAndCountsEachRequest(t *testing.T) {
	const latency = 20 * time.Millisecond
	r, c := echo(t, Link{Latency: latency})
	for _, path := range []string{"/bucket/dir/key?x-id=GetObject", "/bucket?list-type=2&prefix=dir/sub", "/bucket/?list-type=2"} {
		if took := ask(t, r, c, http.MethodGet, path, nil, nil); took < latency {
			t.Errorf("GET %s took %v, want at least %v", path, took, latency)
		}
	}
	if took := ask(t, r, c, http.MethodPut, "/bucket/key", []byte("body"), http.Header{"Expect": {"100-continue"}}); took < 2*latency {
		t.Errorf("a PUT that waits for 100 Continue took %v, want at least %v", took, 2*latency)
	}
	got := r.Traffic()
	if want := (Traffic{Gets: 1, Lists: 2, Others: 1, Connections: 1, Fetched: got.Fetched, Sent: got.Sent}); got != want {
		t.Errorf("counted %+v, want %+v", got, want)
	}
	ask(t, r, c, http.MethodGet, "/bucket/key", nil, nil)
	if later := r.Traffic(); later.Gets != 2 {
		t.Errorf("after a second GET: %+v", later)
	}
}

func TestRelayLimitsBothDirections(t *testing.T) {
	const n, rate = 1 << 20, 20 << 20
	r, c := echo(t, Link{Rate: rate})
	body := make([]byte, n)
	_, _ = rand.Read(body)
	want := 2 * (time.Second*n/rate - time.Millisecond)
	if took := ask(t, r, c, http.MethodPut, "/bucket/key", body, nil); took < want {
		t.Errorf("there and back took %v, want at least %v", took, want)
	}
	if got := r.Traffic(); min(got.Sent, got.Fetched) < n || max(got.Sent, got.Fetched) > n+1024 {
		t.Errorf("counted %+v, want %d bytes and headers each way", got, n)
	}
}

func TestConnectionsShareTheBandwidth(t *testing.T) {
	const n, bandwidth = 1 << 20, 20 << 20
	r, _ := echo(t, Link{Bandwidth: bandwidth, Watch: "/watched"})
	began := time.Now()
	var all sync.WaitGroup
	for _, path := range []string{"/b/watched", "/b/1", "/b/2", "/b/3"} {
		all.Go(func() {
			ask(t, r, &http.Client{Transport: &http.Transport{}}, http.MethodPut, path, make([]byte, n), nil)
		})
	}
	all.Wait()
	if took, want := time.Since(began), 4*time.Second*n/bandwidth-catchUp-time.Millisecond; took < want {
		t.Errorf("four answers took %v, want at least %v", took, want)
	}
	if got := r.Traffic().Watched; got < n || got > n+1024 {
		t.Errorf("%d bytes were watched, want %d and a header", got, n)
	}
}
