package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/protocol"
)

func (m *fakeMaster) Status(context.Context, *api.StatusRequest) (*api.StatusReply, error) {
	return &api.StatusReply{Builds: []*api.BuildCount{{Version: "v7"}}}, nil
}

func (m *fakeMaster) SetUFS(_ context.Context, r *api.SetUFSRequest) (*api.SetUFSReply, error) {
	if err := m.begin(); err != nil {
		return nil, err
	}
	m.set(func() { m.keys = append(m.keys, r.GetIdempotencyKey()) })
	return &api.SetUFSReply{Mount: &api.UFSMount{Id: 1, Path: r.GetPath(), Options: r.GetOptions()}, Behind: []string{"w"}}, nil
}

// TestSetUFS is repeated with the same key, past a master of another protocol.
func TestSetUFS(t *testing.T) {
	older, leader := newFakeMaster(), newFakeMaster()
	older.failNext = slices.Repeat([]error{protocol.Check(protocol.Own(), protocol.Peer{Number: protocol.Unnumbered})}, 100)
	older.serve(t, "127.0.0.1:0")
	leader.serve(t, "127.0.0.1:0")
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

	_, err = dial(t, []string{older.addr}).SetUFS(t.Context(), "/m", nil)
	if !errors.Is(err, errs.Incompatible) || !strings.Contains(err.Error(), older.addr) {
		t.Errorf("it is the only one: %v", err)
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
	if got.GetVersion() != "v7" {
		t.Errorf("it said %v", got)
	}
	if v := moduleVersion(); v == "" || strings.ContainsAny(v, "()") {
		t.Errorf("version %q", v)
	}
}
