package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/wait"
)

const (
	masters = "masters" // their host

	suspectAfter = 3 * time.Second
	backupKeep   = 15 * time.Second
	leaseTicks   = int(session.Lease / session.RenewEvery)
	graceTicks   = 4
)

var errUncertain error = errs.E(errs.Unavailable, "", "", errors.New("the operation may or may not be committed"))

// term is one leader, as cachemaster/internal/native has it.
type term struct {
	*process

	w      *world
	keeper *upkeep.Keeper

	// raft.mu guards these.
	stale  *tree.Overlay // what it knew when it was deposed; nil while it leads
	missed map[uint64]int
}

// elect begins a term. The workers have reported to the new leader all along.
func (w *world) elect() {
	m := &term{process: newProcess(masters), w: w, missed: map[uint64]int{}}
	m.keeper = upkeep.New(upkeep.Deps{
		Trees: m.trees, Apply: m.apply, Cluster: m.cluster, Bandwidth: w.Bandwidth, Log: w.logger(masters),
		Dial: func(k upkeep.Worker) (api.ReplicaServiceClient, error) { return w.dial(m.process, k.Address) },
	})
	w.change(func() { w.term = m })
	w.running.Go(func() { m.keeper.Run(m.life) })
	w.running.Go(m.run)
}

func (w *world) leader() *term {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.term
}

// depose has a leader commit nothing new. It goes on until its process is ended.
func (m *term) depose() {
	m.w.raft.with(func(*tree.Tx) { m.stale = m.w.raft.trees.Copy() })
}

func (m *term) leads() (yes bool) {
	m.w.raft.with(func(*tree.Tx) { yes = m.stale == nil })
	return yes
}

func (m *term) trees(read func(*tree.Tx) error) (err error) {
	_ = m.w.awake(m.process)
	m.w.raft.with(func(t *tree.Tx) {
		if m.stale != nil {
			t = m.stale.Begin(m.w.raft.empty)
		}
		err = read(t)
	})
	return err
}

// read is trees for a leader that is confirmed.
func (m *term) read(f func(*tree.Tx) error) error {
	return m.trees(func(t *tree.Tx) error {
		if m.stale != nil {
			return errs.NotLeader
		}
		return f(t)
	})
}

// apply commits an operation, unless the next leader is elected first.
func (m *term) apply(ctx context.Context, op *api.TreeOp) (result *api.TreeResult, _ error) {
	if !m.leads() {
		return nil, errs.NotLeader
	} else if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if op.GetReplicas() != nil {
		m.w.happens("replicas")
	} else if op.GetEncode() != nil {
		m.w.happens("encode")
	}
	op.TimeNs = time.Now().UnixNano()
	d, lost := m.w.delay(m.w.Fsync)
	time.Sleep(d)
	m.w.raft.with(func(t *tree.Tx) {
		if m.w.leader() == m {
			result = m.w.raft.apply(t, op)
		}
	})
	if lost || !m.leads() {
		return nil, errUncertain
	}
	return result, tree.Failure(result)
}

// inlineQuorum is a majority of three masters.
const inlineQuorum = 2

func (m *term) cluster() upkeep.Cluster {
	w := m.w
	_ = w.awake(m.process)
	w.mu.Lock()
	defer w.mu.Unlock()
	c := upkeep.Cluster{Index: w.raft.index.Load(), Volumes: []upkeep.Volume{{ID: volume, Path: "/", Copies: w.copies, EncodeAfter: w.EncodeAfter}}}
	c.InlineQuorum = inlineQuorum
	for _, k := range w.workers {
		c.Workers = append(c.Workers, upkeep.Worker{
			ID: k.id, Address: k.id, Domain: k.domain, Up: k.up(), Left: k.left, Unheard: k.unheard, Draining: k.draining,
		})
	}
	return c
}

// run ends the sessions whose leases have run out, and frees what was removed.
func (m *term) run() {
	var counters [graceTicks + 1]uint64
	for wait.For(m.life, session.RenewEvery) == nil && m.w.awake(m.process) == nil {
		var ops []*api.TreeOp
		_ = m.trees(func(t *tree.Tx) error {
			counters[copy(counters[:], counters[1:])] = t.Counter()
			for _, id := range t.Sessions() {
				if m.missed[id]++; m.missed[id] > leaseTicks {
					ops = append(ops, endOf(id))
				}
			}
			ops = append(ops, cleanUp(t)...)
			purge := &api.TreePurge{BackupsBeforeNs: time.Now().Add(-backupKeep).UnixNano()}
			for removal := range t.Removals(0) {
				if removal <= min(counters[0], t.LastPurgeable()) {
					purge.Removals = append(purge.Removals, removal)
				}
			}
			if len(purge.GetRemovals()) > 0 || t.RetainsFor(purge.GetBackupsBeforeNs()) {
				ops = append(ops, &api.TreeOp{Change: &api.TreeOp_Purge{Purge: purge}})
			}
			return nil
		})
		for _, op := range ops {
			_, _ = m.apply(m.life, op) // the next tick tries again
		}
	}
}

func endOf(id uint64) *api.TreeOp { return &api.TreeOp{Change: &api.TreeOp_EndSession{EndSession: id}} }

func (m *term) renew(id uint64, disk *api.DiskReport) (*api.RenewReply, error) {
	reply := &api.RenewReply{}
	return reply, m.read(func(t *tree.Tx) error {
		worker := t.Session(id).GetWorker()
		if reply.Expired = worker == ""; !reply.GetExpired() {
			m.missed[id], reply.Tombstones = 0, t.Tombstones(worker, 1000)
			m.keeper.Hear(worker, disk, reply)
			reply.Inline = m.keeper.InlineVolumes(t, worker, disk)
		}
		return nil
	})
}

func (m *term) changeSegments(ctx context.Context, r *api.ChangeSegmentsRequest) (*api.ChangeSegmentsReply, error) {
	var primary string
	err := m.read(func(t *tree.Tx) error {
		if stamp := r.GetOp().GetStamp(); !t.Applied(stamp) {
			primary = t.Session(stamp.GetSession()).GetWorker()
		}
		return nil
	})
	count := uint64(r.GetOp().GetSegments().GetAllocate())
	if err == nil && count > 0 && primary != "" {
		err = m.keeper.Place(primary, r)
	}
	if err != nil {
		return nil, err
	}
	result, err := m.apply(ctx, r.GetOp())
	reply := &api.ChangeSegmentsReply{Expired: result.GetExpired()}
	if err != nil || result.GetExpired() {
		return reply, err
	}
	return reply, m.trees(func(t *tree.Tx) error {
		for id := result.GetId(); id < result.GetId()+count; id++ {
			if s := t.Segment(id); s.GetOpen() {
				reply.Allocated = append(reply.Allocated, m.keeper.Places(id, s))
			}
		}
		return nil
	})
}

// version is a version of a file: where the trees say that it is, and what the model says that it has.
type version struct {
	tag    string
	want   []byte
	spans  []block.Span
	places map[uint64]*api.SegmentPlaces
}

// locate finds the present version of a file, or an earlier one again. It is errs.Stale if that is gone.
func (m *term) locate(name string, earlier version) (v version, _ error) {
	err := m.read(func(t *tree.Tx) error {
		n := t.Lookup(m.w.raft.root, name)
		want, exists := m.w.raft.files[name]
		if n.Exists() != exists || n.GetSize() != int64(len(want)) {
			m.w.fail("%s is %v, and should have %d bytes (exists: %v)", name, n, len(want), exists)
		}
		if v = (version{tag: cmp.Or(earlier.tag, n.Tag()), want: want, places: map[uint64]*api.SegmentPlaces{}}); earlier.tag != "" {
			v.want = earlier.want
		}
		if _, err := t.Content(volume, v.tag); err != nil {
			return err
		}
		content, _ := tree.ParseTag(v.tag)
		v.spans = slices.Collect(t.Spans(content, block.Extent{Length: int64(len(v.want))}))
		for _, span := range v.spans {
			v.places[span.Segment] = m.keeper.Places(span.Segment, t.Segment(span.Segment))
		}
		return nil
	})
	return v, err
}
