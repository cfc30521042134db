package replica

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"millrace/api"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/vfs"
)

// agreeable is a leader that takes every change. test/simulation has a real one.
type agreeable struct{ Leader }

func (agreeable) ChangeSegments(context.Context, *api.ChangeSegmentsRequest) ([]*api.SegmentPlaces, uint64, error) {
	return nil, 1, nil
}

func TestRefusesReplicasThatNobodyWouldDelete(t *testing.T) {
	t.Parallel()
	n := New(Config{
		Worker: "w1", Store: segment.NewStore(vfs.NewMem(1<<30, 100), "/w1"), CheckDisk: func() error { return nil },
		Leader: agreeable{}, Log: slog.New(slog.DiscardHandler),
	})
	defer n.tasks.Close()
	must.OK(t, n.settle(t.Context(), []uint64{7}))
	for _, c := range []struct {
		worker  string
		replica uint64
		want    error
	}{{"w1", 7, errs.Stale}, {"w2", 8, errs.Unavailable}, {"w1", 9, nil}} {
		if _, err := n.CopyReplica(t.Context(), &api.CopyReplicaRequest{Worker: c.worker, Replica: c.replica}); !errors.Is(err, c.want) {
			t.Errorf("replica %d for %s: %v, want %v", c.replica, c.worker, err, c.want)
		}
	}
	if ids, err := n.Store.List(); !slices.Equal(ids, []uint64{9}) {
		t.Errorf("the disk has %v, %v", ids, err)
	}
}
