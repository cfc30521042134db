package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/feature"
	"millrace/internal/size"
)

func (m *fakeMaster) Status(context.Context, *api.StatusRequest) (*api.StatusReply, error) {
	if m.older {
		return &api.StatusReply{}, nil
	}
	return &api.StatusReply{Builds: []*api.BuildCount{{Version: "v7"}}}, nil
}

func (m *fakeMaster) SetUFS(_ context.Context, r *api.SetUFSRequest) (*api.SetUFSReply, error) {
	if m.older { // what gRPC says then
		return nil, errs.E(errs.Unsupported, "", "", errors.New("unknown method SetUFS for service millrace.v1.UFSService"))
	}
	if err := m.begin(); err != nil {
		return nil, err
	}
	m.set(func() { m.keys = append(m.keys, r.GetIdempotencyKey()) })
	return &api.SetUFSReply{Mount: &api.UFSMount{Id: 1, Path: r.GetPath(), Options: r.GetOptions()}, Behind: []string{"w"}}, nil
}

// TestSetUFS asks masters of which some are older: the one that leads decides.
func TestSetUFS(t *testing.T) {
	older, leader := newFakeMaster(), newFakeMaster()
	older.older = true
	older.serve(t, "127.0.0.1:0")
	leader.serve(t, "127.0.0.1:0")
	older.set(func() { older.leader = leader.addr })
	cl := dial(t, []string{older.addr, leader.addr})
	leader.failNext = []error{errs.E(errs.Unavailable, "", "", nil)}
	got, err := cl.SetUFS(t.Context(), "/m/", map[string]string{"ttl": "5s"})
	want := UFSChange{ID: 1, Path: "/m", Options: map[string]string{"ttl": "5s"}, Behind: []string{"w"}}
	if err != nil || !cmp.Equal(want, got) {
		t.Errorf("got %+v, %v", got, err)
	}
	if len(leader.keys) != 1 || leader.keys[0] == "" {
		t.Errorf("idempotency keys %q", leader.keys)
	}

	older.set(func() { older.leader = "" })
	_, err = dial(t, []string{older.addr}).SetUFS(t.Context(), "/m", nil)
	if !errors.Is(err, errs.Unsupported) || !strings.Contains(err.Error(), "runs an earlier version") || !strings.Contains(err.Error(), "upgrade all masters") {
		t.Errorf("the leader is older: %v", err)
	}
}

// TestClientAnnounces: a client that opens nothing says what it runs, too.
func TestClientAnnounces(t *testing.T) {
	m := newFakeMaster()
	m.serve(t, "127.0.0.1:0")
	cl := dial(t, []string{m.addr}, func(c *Config) { c.Version = "v7" })
	var got *api.Build
	for deadline := time.Now().Add(time.Minute); got == nil; time.Sleep(10 * time.Millisecond) {
		m.set(func() { got = m.builds[cl.reporter.id] })
		if time.Now().After(deadline) {
			t.Fatal("it said nothing")
		}
	}
	if got.GetVersion() != "v7" || !cmp.Equal(got.GetFeatures(), feature.Names()) {
		t.Errorf("it said %v", got)
	}
	if v := moduleVersion(); v == "" || strings.ContainsAny(v, "()") {
		t.Errorf("version %q", v)
	}
}

// TestStatusOfOlderMaster: an older master that does not lead says less than the
// leader, which is asked then; if that does not answer, it will do.
func TestStatusOfOlderMaster(t *testing.T) {
	older, leader := newFakeMaster(), newFakeMaster()
	older.older = true
	older.serve(t, "127.0.0.1:0")
	stop := leader.serve(t, "127.0.0.1:0")
	older.set(func() { older.leader = leader.addr })
	for _, builds := range []int{1, 0} {
		st, err := dial(t, []string{older.addr}, func(c *Config) {
			if builds == 0 { // only a leader that is gone is given up
				c.RetryFor = size.Duration(time.Second)
			}
		}).Status(t.Context())
		if err != nil || len(st.Builds) != builds {
			t.Errorf("got %+v, %v, want %d builds", st, err, builds)
		}
		stop()
	}
}
