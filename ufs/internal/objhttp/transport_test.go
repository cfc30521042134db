package objhttp

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"millrace/internal/must"
	"millrace/internal/progress"
)

func TestBlanksAreProgressAndRefusalsAreNot(t *testing.T) {
	for status, want := range map[int]int{http.StatusOK: 1, http.StatusServiceUnavailable: 0} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(status)
			w.Write([]byte(" "))
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}))
		t.Cleanup(server.Close)
		reports := 0
		req, err := http.NewRequestWithContext(progress.With(t.Context(), func(progress.Step) { reports++ }), http.MethodPut, server.URL, http.NoBody)
		must.OK(t, err)
		resp, err := (&StallGuard{Next: server.Client().Transport, Limit: StallTimeout}).RoundTrip(req)
		must.OK(t, err)
		if _, err := io.ReadFull(resp.Body, make([]byte, 1)); err != nil || reports != want {
			t.Errorf("status %d: %d reports before the end of the response (%v)", status, reports, err)
		}
		resp.Body.Close()
	}
}
