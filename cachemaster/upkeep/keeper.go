package upkeep

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/session"
	"millrace/internal/wait"
)

// maxSuspects bounds the replicas that wait for a check because a read has failed.
const maxSuspects = 1 << 16

// Deps is what a keeper is given.
type Deps struct {
	// Trees calls read with the trees as they are now.
	Trees func(read func(*tree.Tx) error) error
	// Apply commits an operation. A refusal by the trees is an error.
	Apply   func(context.Context, *api.TreeOp) (*api.TreeResult, error)
	Cluster func() Cluster
	Dial    func(Worker) (api.ReplicaServiceClient, error)
	// Bandwidth is how many bytes per second repairs, drains and rebalancing may copy from or to one worker; 0: any.
	Bandwidth int64
	Log       *slog.Logger
}

// Keeper is safe for concurrent use.
type Keeper struct {
	Deps

	view   atomic.Pointer[view]
	health atomic.Pointer[api.NativeHealth]

	repaired, rebalanced, compacted, encoded, scrubbed, damaged atomic.Int64
	freedByNs                                                   atomic.Int64   // when the workers will have reported the space of the last move
	damageLog                                                   rate.Sometimes // a lost disk has many replicas

	mu       sync.Mutex
	absent   map[string]int
	disks    map[string]*api.DiskReport
	suspects map[replicaID]bool
	stuck    stuck
}

// replicaID tells a replica from all others.
type replicaID struct {
	worker string
	id     uint64
}

func idOf(r *api.TreeReplica) replicaID { return replicaID{r.GetWorker(), r.GetId()} }

// New makes a keeper, and starts nothing.
func New(d Deps) *Keeper {
	return &Keeper{
		Deps: d, damageLog: rate.Sometimes{First: 10, Interval: 10 * time.Second},
		absent: make(map[string]int), disks: make(map[string]*api.DiskReport), suspects: make(map[replicaID]bool),
	}
}

// Run keeps the segments until ctx ends. This master leads.
func (k *Keeper) Run(ctx context.Context) {
	defer k.forget()
	work := newQueue(k)
	defer work.running.Wait()
	surveys := newSurveyor(k, work)
	work.running.Go(func() { surveys.run(ctx) })
	work.running.Go(func() {
		for wait.For(ctx, inlineEvery) == nil {
			k.MoveInline(ctx)
		}
	})
	for wait.For(ctx, session.RenewEvery) == nil {
		surveys.offer(k.tick())
	}
}

// forget drops what is wrong by the time that this master leads again.
func (k *Keeper) forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.absent)
	clear(k.disks)
	clear(k.suspects)
	k.stuck = nil
	k.view.Store(nil)
	k.health.Store(nil)
}

// tick counts the absences of workers.
func (k *Keeper) tick() *view {
	c := k.Cluster()
	k.mu.Lock()
	defer k.mu.Unlock()
	absent := make(map[string]int)
	for _, w := range c.Workers {
		if !w.Up {
			absent[w.ID] = k.absent[w.ID] + 1
		}
	}
	k.absent = absent
	v := newView(c, absent, k.disks)
	maps.DeleteFunc(k.disks, func(id string, _ *api.DiskReport) bool { return v.members[id].ID == "" })
	k.view.Store(v)
	return v
}

// Refresh has Standing and Check know the workers as they are now, and not as at the last tick.
func (k *Keeper) Refresh() { k.refresh() }

// refresh returns the view of this moment.
func (k *Keeper) refresh() *view {
	c := k.Cluster()
	k.mu.Lock()
	defer k.mu.Unlock()
	v := newView(c, k.absent, k.disks)
	k.view.Store(v)
	return v
}

// current returns a view that is at most a tick old.
func (k *Keeper) current() *view {
	if v := k.view.Load(); v != nil {
		return v
	}
	return k.refresh()
}

// Hear takes what a worker says with its renewal, and completes the answer.
func (k *Keeper) Hear(worker string, disk *api.DiskReport, reply *api.RenewReply) {
	v := k.current()
	free, known := v.freeBeside(worker)
	if free == 0 { // writers may fail by that
		v = k.refresh()
		free, known = v.freeBeside(worker)
	}
	reply.Layout, reply.Silent, reply.FreeElsewhere = v.layout, v.silent, free
	reply.SpaceUncertain = !known || time.Now().UnixNano() < k.freedByNs.Load()
	k.mu.Lock()
	defer k.mu.Unlock()
	if disk.GetEpoch() != 0 || disk.GetUnfit() != "" { // a disk may hang before the worker's first look at it
		k.disks[worker] = &api.DiskReport{
			Epoch: disk.GetEpoch(), FreeBytes: disk.GetFreeBytes(), CapacityBytes: disk.GetCapacityBytes(), Unfit: disk.GetUnfit(), BadDisks: disk.GetBadDisks(),
		}
	}
	for _, id := range disk.GetUnreadable() {
		if len(k.suspects) < maxSuspects {
			k.suspects[replicaID{worker, id}] = true
		}
	}
}

// takeSuspects returns the replicas that workers could not read since the last call.
func (k *Keeper) takeSuspects() map[replicaID]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer clear(k.suspects)
	return maps.Clone(k.suspects)
}

// Health returns what the last survey found; nil if this master does not lead, or has made none.
// It must not be changed.
func (k *Keeper) Health() *api.NativeHealth { return k.health.Load() }

// Segment returns a segment as it is now; nil if it was freed.
func (k *Keeper) Segment(id uint64) (s *api.TreeSegment, err error) {
	err = k.Trees(func(t *tree.Tx) error {
		s = t.Segment(id)
		return nil
	})
	return s, err
}

func (k *Keeper) change(ctx context.Context, op *api.TreeReplicas) (uint64, error) {
	result, err := k.Apply(ctx, &api.TreeOp{Change: &api.TreeOp_Replicas{Replicas: op}})
	return result.GetId(), err
}
