package replica

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/api"
)

// What the leader is told of the worker's disks.

const (
	// maxUnreadable bounds the replicas that one report names.
	maxUnreadable = 1000
	// The capacity is measured again after measureRest times as long as that took, within these bounds.
	measureRest         = 200
	leastRest, mostRest = 5 * time.Second, 10 * time.Minute
)

func (n *Node) lookAtDisks(ctx context.Context) {
	space, changed := n.Disks.Space(), n.Disks.Changed()
	disk := &api.DiskReport{FreeBytes: space.Free}
	if len(space.ByDevice) == 0 {
		disk.Unfit = oneLine(space.Unfit...)
	} else {
		disk.BadDisks = oneLine(space.Unfit...)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if disk.Epoch = n.disk.GetEpoch(); n.disk == nil || changed {
		disk.Epoch = rand.Uint64() | 1
	}
	if n.disk == nil {
		n.tasks.Start(func() { n.measure(ctx) })
	} else if changed {
		n.Log.WarnContext(ctx, "a directory of segments has gone, or come back; the masters check what it has")
	}
	if changed || disk.GetBadDisks() != n.disk.GetBadDisks() {
		select {
		case n.remeasure <- struct{}{}:
		default:
		}
	}
	n.disk = disk
}

// measure keeps the capacity up to date until ctx ends.
func (n *Node) measure(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		capacity := n.Disks.Capacity(ctx)
		n.mu.Lock()
		n.capacity = capacity
		n.mu.Unlock()
		select {
		case <-time.After(min(max(measureRest*time.Since(began), leastRest), mostRest)):
		case <-n.remeasure:
		case <-ctx.Done():
		}
	}
}

// WasFull reports, without waiting, whether the disks were full at the last renewal.
func (n *Node) WasFull() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.disk != nil && n.disk.GetFreeBytes() == 0 && n.disk.GetUnfit() == ""
}

// takeReport returns what the next renewal says. If that is lost, the next read finds the damage again.
func (n *Node) takeReport() *api.DiskReport {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer clear(n.unreadable)
	return &api.DiskReport{
		Epoch: n.disk.GetEpoch(), FreeBytes: n.disk.GetFreeBytes(), CapacityBytes: n.capacity, Unreadable: slices.Collect(maps.Keys(n.unreadable)),
		Unfit:    cmp.Or(n.disk.GetUnfit(), oneLine(n.Disks.Fault())), // heartbeats say so too, but may wait for the same disk
		BadDisks: n.disk.GetBadDisks(),
	}
}

// noteRead has the leader check a replica whose read has failed. It returns err.
func (n *Node) noteRead(replica uint64, err error) error {
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		if len(n.unreadable) < maxUnreadable {
			n.unreadable[replica] = true
		}
	}
	return err
}
