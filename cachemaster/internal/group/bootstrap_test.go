package group

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/errs"
)

// TestFoundIsDenied: a master of a group knows the disks that it was bootstrapped
// with, and no others.
func TestFoundIsDenied(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := (consensus.Origin{Disk: "own", Disks: map[string]string{"m1": "d1"}}).Write(dir); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	node := consensus.New(consensus.Config{ID: "m0"}, consensus.Deps{Dir: dir, Listener: l, Log: slog.New(slog.DiscardHandler), Applied: func() uint64 { return 0 }})
	defer node.Close()
	if err := node.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	s := New(Deps{Node: node, DataDir: dir})
	s.entered.Store(true)
	for _, c := range []struct {
		id, disk string
		known    bool
	}{{"m1", "d1", true}, {"m1", "d2", false}, {"m2", "d1", false}, {"m1", "", false}, {"m2", "", false}} {
		r, err := s.Found(t.Context(), &api.FoundRequest{Id: c.id, Disk: c.disk})
		if err != nil || r.GetKnown() != c.known || !r.GetFounded() || r.GetDisk() != "own" {
			t.Errorf("%+v: %v, %v", c, r, err)
		}
	}
	_, err = s.Found(t.Context(), &api.FoundRequest{Id: "m0", Disk: "other"})
	if !errors.Is(err, errs.Invalid) {
		t.Errorf("its own ID: %v", err)
	}
}
