package replica

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"millrace/api"
	"millrace/durable/diskset"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/vfs"
)

func oneDisk(fsys vfs.FS, dir string) *diskset.Set {
	return diskset.New(diskset.Disk{Health: sound{}, FS: fsys, Dir: dir})
}

// sound is a disk without faults.
type sound struct{}

func (sound) Check() error            { return nil }
func (sound) CheckMounted() error     { return nil }
func (sound) Fault() error            { return nil }
func (sound) Device() (uint64, error) { return 0, nil }

// agreeable is a leader that takes every change. test/simulation has a real one.
type agreeable struct{ Leader }

func (agreeable) ChangeSegments(context.Context, *api.ChangeSegmentsRequest) ([]*api.SegmentPlaces, uint64, error) {
	return nil, 1, nil
}

func TestRefusesReplicasThatNobodyWouldDelete(t *testing.T) {
	t.Parallel()
	n := New(Config{
		Worker: "w1", Disks: oneDisk(vfs.NewMem(1<<30, 100), "/w1"),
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
	if ids, err := n.Disks.List(); !slices.Equal(ids, []uint64{9}) {
		t.Errorf("the disk has %v, %v", ids, err)
	}
}
