package health

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

// the returns the finding of a check.
func (e *checker) the(t *testing.T, check string) Finding {
	t.Helper()
	found := slices.DeleteFunc(slices.Clone(e.Findings), func(f Finding) bool { return f.Check != check })
	if len(found) != 1 {
		t.Fatalf("%d findings of %q in %+v", len(found), check, e.Findings)
	}
	return found[0]
}

// TestLeftOut names a few, and says that there are others.
func TestLeftOut(t *testing.T) {
	odd := client.LeftOut{Path: "/m//x", Err: errs.E(errs.Unsupported, "", "", errors.New("the key is no path"))}
	refused := client.LeftOut{Path: "/m/lost", Err: errs.E(errs.Permission, "", "", nil), Failed: true}
	for _, tc := range []struct {
		m              client.MountLeftOut
		detail, advice string
	}{
		{client.MountLeftOut{Names: []client.LeftOut{odd}}, "/m//x (the key is no path)", "rename"},
		{client.MountLeftOut{Names: []client.LeftOut{odd, refused, odd, odd, odd}}, "/m/lost (permission denied), /m//x (the key is no path), and 2 more", "read"},
		{client.MountLeftOut{Names: []client.LeftOut{odd, odd, odd, odd}, More: true}, ", and more than 1 others", "rename"},
	} {
		e := &checker{}
		tc.m.Path = "/m"
		e.reportLeftOut([]client.MountLeftOut{tc.m})
		if f := e.the(t, "under-store /m"); f.State != Warning || !strings.HasSuffix(f.Detail, tc.detail) || !strings.Contains(f.Advice, tc.advice) {
			t.Errorf("%+v, want %s", f, tc.detail)
		}
	}
}

// TestFounders: without a leader, the Raft port of each bootstrap master is probed.
func TestFounders(t *testing.T) {
	open := httptest.NewServer(http.NotFoundHandler())
	defer open.Close()
	closed := httptest.NewServer(http.NotFoundHandler())
	closed.Close()
	e := &checker{}
	e.Founders = []Founder{
		{ID: "a", Raft: open.Listener.Addr().String()}, {ID: "b", Raft: closed.Listener.Addr().String()},
	}
	e.checkRaftPorts(t.Context())
	if f := e.the(t, "Raft of master a"); f.State != OK {
		t.Errorf("%+v", f)
	}
	if f := e.the(t, "Raft of master b"); f.State != Problem || !strings.Contains(f.Advice, "that port") {
		t.Errorf("%+v", f)
	}
}

func TestClockSkew(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 10, 500, time.UTC)
	for _, tc := range []struct{ there, want time.Duration }{
		{0, 0}, {-500, 0}, {-time.Second, 0}, // it tells whole seconds
		{time.Minute, time.Minute - 100}, {-time.Minute, -time.Minute + time.Second},
	} {
		if got := clockSkew(now.Add(tc.there), now, now.Add(100)); got != tc.want {
			t.Errorf("%v: %v, want %v", tc.there, got, tc.want)
		}
	}
}

// TestClock: a host whose clock is wrong is a warning, and one with which
// no ticket holds a problem.
func TestClock(t *testing.T) {
	for skew, want := range map[time.Duration]string{0: OK, time.Minute: Warning, -10 * time.Minute: Problem} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(skew).UTC().Format(http.TimeFormat))
		}))
		e := &checker{}
		e.checkClock(t.Context(), "clock", strings.TrimPrefix(server.URL, "http://"))
		server.Close()
		if f := e.the(t, "clock"); f.State != want {
			t.Errorf("%v: %+v", skew, f)
		}
	}
}
