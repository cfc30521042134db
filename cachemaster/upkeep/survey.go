package upkeep

import (
	"cmp"
	"context"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

const (
	// page bounds the segments that are read in one go, during which no tree changes.
	page = 256
	// restShare is how many times as long as a survey took the next one waits.
	restShare = 20
	// maxTasks bounds those of each priority that one survey hands on.
	maxTasks = 1 << 16

	// A segment is scrubbed in one of scrubSlots minutes, about weekly. The number is prime, so that
	// a cluster that runs only at some hours gets to all of them.
	scrubSlots = 10_007
	// settleFor is how long a segment stays sparse before it is compacted: its other files may be
	// about to go too.
	settleFor = 5 * time.Second
)

// surveyor reads all segments now and then. One goroutine uses it.
type surveyor struct {
	*Keeper

	work  *queue
	views chan *view
	began time.Time

	last    *view
	rest    time.Time // until when the next survey waits
	busy    bool      // the last survey left something to do
	partial bool      // it has handed on only a part of that
	minute  int64     // up to which scrubs were handed on
	audited map[string]uint64
	rounds  rounds
	// toCheck are replicas that may be damaged. One stays until it was checked, or is gone.
	toCheck map[replicaID]bool
	sparse  map[uint64]time.Time // since when
}

func newSurveyor(k *Keeper, work *queue) *surveyor {
	return &surveyor{
		Keeper: k, work: work, views: make(chan *view, 1), began: time.Now(), last: &view{}, minute: time.Now().Unix() / 60,
		audited: make(map[string]uint64), toCheck: make(map[replicaID]bool),
	}
}

// offer tells of a tick, unless a survey is under way.
func (s *surveyor) offer(v *view) {
	select {
	case s.views <- v:
	default:
	}
}

func (s *surveyor) run(ctx context.Context) {
	for {
		select {
		case <-s.views:
		case <-ctx.Done():
			return
		}
		for id := range s.takeSuspects() {
			s.toCheck[id] = true
		}
		if v := s.current(); s.due(v) {
			if err := s.survey(ctx, v); err != nil && ctx.Err() == nil {
				s.Log.WarnContext(ctx, "the copies of native files are not checked; retrying", "error", err)
			}
		}
	}
}

func (s *surveyor) due(v *view) bool {
	switch {
	case len(v.Volumes) == 0:
		s.health.Store(nil)
		return false
	case v.state != s.last.state, s.partial && s.work.finishedAll():
		return true
	default:
		changed := s.busy || v.Index != s.last.Index || len(s.toCheck) > 0 || time.Now().Unix()/60 != s.minute
		return changed && !time.Now().Before(s.rest)
	}
}

// findings is one survey under way.
type findings struct {
	*view

	minute        int64
	fitDomains    int                   // in which a compaction can write
	takingDomains int                   // that take new copies
	tight         bool                  // no segment is encoded for its age
	cooling       bool                  // one will be within a minute
	inline        bool                  // some bytes are, and may get stuck without a change of the trees
	listed        map[string]*inventory // the replicas on the disks of the workers that are audited
	toCheck       map[replicaID]bool
	sparse        map[uint64]time.Time
	tasks         [priorities][]task
	balance       *balance // nil if no moves are planned
	volumes       map[uint64]*api.VolumeHealth
	workers       map[string]*api.WorkerReplicas
}

func (s *surveyor) survey(ctx context.Context, v *view) error {
	f := newFindings(v)
	unaudited := s.list(ctx, f)
	for _, c := range s.work.takeChecked() {
		if c.epoch == v.members[c.worker].disk.GetEpoch() {
			delete(s.toCheck, c.replicaID)
		}
	}
	if v.state != s.last.state {
		s.work.forgive()
	}
	f.balance = s.rounds.begin(v, s.Health(), s.work.isMoving())
	began := time.Now()
	for from, more := uint64(0), true; more; {
		err := s.Trees(func(t *tree.Tx) error {
			read := 0
			if from == 0 {
				f.tight = s.tight(t)
			}
			for id, segment := range t.Segments(from) {
				if read++; read > page {
					from = id
					return ctx.Err()
				}
				s.look(f, id, segment)
			}
			more = false
			return nil
		})
		if err != nil {
			return err
		}
	}
	for id := range f.listed {
		s.audited[id] = v.members[id].disk.GetEpoch()
	}
	s.last, s.minute, s.toCheck, s.sparse = v, f.minute, f.toCheck, f.sparse
	s.rest = time.Now().Add(restShare * time.Since(began))
	s.partial = len(f.listed) == maxAudits || slices.ContainsFunc(f.tasks[:background], func(all []task) bool { return len(all) == maxTasks })
	health := s.healthOf(f)
	moves, again := s.rounds.end(f.balance, v, health)
	s.busy = s.work.replace(ctx, f.tasks, moves) || unaudited || len(f.sparse) > 0 || f.cooling || f.inline || again
	s.health.Store(health)
	return nil
}

func newFindings(v *view) *findings {
	f := &findings{
		view: v, minute: time.Now().Unix() / 60, fitDomains: v.domains(member.fit), listed: make(map[string]*inventory), toCheck: make(map[replicaID]bool),
		sparse: make(map[uint64]time.Time), volumes: make(map[uint64]*api.VolumeHealth), workers: make(map[string]*api.WorkerReplicas),
	}
	f.takingDomains = v.domains(takesCopies)
	for _, volume := range v.Volumes {
		f.volumes[volume.ID] = &api.VolumeHealth{Path: []byte(volume.Path), Copies: uint32(volume.Copies), Domains: uint32(f.takingDomains)}
	}
	for id, m := range v.members {
		f.workers[id] = &api.WorkerReplicas{
			Worker: id, Domain: m.Domain, FreeBytes: m.disk.GetFreeBytes(), Unfit: m.unfit(), Full: m.full(), Draining: m.Draining,
			BadDisks: m.disk.GetBadDisks(), CapacityBytes: m.disk.GetCapacityBytes(),
		}
	}
	return f
}

// look notes what one segment needs.
func (s *surveyor) look(f *findings, id uint64, segment *api.TreeSegment) {
	if tree.IsInline(segment) {
		s.countInline(f, segment)
		return
	}
	t := task{segment: id, check: s.suspectsOf(f, id, segment)}
	if segment.GetLive() == 0 {
		f.countReplicas(segment)
		f.add(s.work, checks, t, len(t.check) > 0)
		return
	}
	n := f.assess(id, segment)
	f.count(segment, n)
	if n.sparse && f.fitDomains >= neededToCompact(f.copies(segment.GetVolume()), n) && len(f.sparse) < maxTasks {
		f.sparse[id] = cmp.Or(s.sparse[id], time.Now())
		t.compact = time.Since(f.sparse[id]) >= settleFor
	}
	switch lacks := n.lacks() && f.hasTarget(segment, n); {
	case lacks && n.readable == 0 && f.onBadDisk(segment): // each read may take its whole timeout
		f.add(s.work, background, t, true)
	case lacks && n.readable <= 1:
		f.add(s.work, lastCopies, t, true)
	case lacks || len(n.surplus) > 0:
		f.add(s.work, repairs, t, true)
	case len(t.check) > 0:
		f.add(s.work, checks, t, true)
	case t.compact:
		f.add(s.work, background, t, true)
	case n.readable > 0:
		s.lookCold(f, t, segment)
		f.balance.consider(id, segment, n, s.work.accepts)
	}
	if slot := int64(id % scrubSlots); (f.minute-slot)/scrubSlots > (s.minute-slot)/scrubSlots {
		s.work.addScrub(id)
	}
}

// suspectsOf returns the replicas of a segment that can be checked now, and may be damaged or whole again.
func (s *surveyor) suspectsOf(f *findings, id uint64, segment *api.TreeSegment) (now []replicaID) {
	for _, r := range segment.GetReplicas() {
		if listed := f.listed[r.GetWorker()]; !s.toCheck[idOf(r)] && (listed == nil || listed.has(r) != r.GetDamaged()) {
			continue
		}
		// The length of a replica that is being written is not known yet.
		writing := segment.GetOpen() || unfinished(id, r)
		if writing || r.GetLength() > 0 {
			f.toCheck[idOf(r)] = true
		}
		if r.GetLength() > 0 && (!writing || !f.primary(segment).Up) && f.members[r.GetWorker()].Up {
			now = append(now, idOf(r))
		}
	}
	return now
}

// neededToCompact returns the failure domains with which a compaction costs no copy.
func neededToCompact(copies int, n needs) int {
	return max(ufs.Quorum(copies), min(copies, max(len(n.domains), n.readable)))
}

func (v *view) hasTarget(s *api.TreeSegment, n needs) bool {
	return slices.ContainsFunc(v.Workers, func(w Worker) bool {
		m := v.members[w.ID]
		return takesCopies(m) && m.hasSpaceFor(s) && !slices.Contains(n.domains, w.Domain)
	})
}

func (v *view) onBadDisk(s *api.TreeSegment) bool {
	return slices.ContainsFunc(s.GetReplicas(), func(r *api.TreeReplica) bool { return v.members[r.GetWorker()].DiskFault != "" })
}

func takesCopies(m member) bool { return m.fit() && !m.full() }

func (f *findings) add(q *queue, p priority, t task, needed bool) {
	if needed && len(f.tasks[p]) < maxTasks && q.accepts(t.segment) {
		f.tasks[p] = append(f.tasks[p], t)
	}
}

func (f *findings) count(s *api.TreeSegment, n needs) {
	h := cmp.Or(f.volumes[s.GetVolume()], &api.VolumeHealth{})
	h.Segments, h.LiveBytes = h.GetSegments()+1, h.GetLiveBytes()+s.GetLive()
	if tree.Encoded(s) {
		h.EncodedSegments, h.EncodedBytes, h.SavedBytes = h.GetEncodedSegments()+1, h.GetEncodedBytes()+s.GetLive(), h.GetSavedBytes()+f.saved(s)
	}
	if n.readable == 0 {
		h.UnavailableSegments, h.UnavailableBytes = h.GetUnavailableSegments()+1, h.GetUnavailableBytes()+s.GetLive()
	} else if n.readable < n.wanted {
		h.DegradedSegments, h.DegradedBytes = h.GetDegradedSegments()+1, h.GetDegradedBytes()+s.GetLive()
	}
	f.countReplicas(s)
}

func (s *surveyor) countInline(f *findings, segment *api.TreeSegment) {
	volume, bytes := segment.GetVolume(), segment.GetLive()
	h := cmp.Or(f.volumes[volume], &api.VolumeHealth{})
	f.inline, h.LiveBytes, h.InlineBytes = true, h.GetLiveBytes()+bytes, h.GetInlineBytes()+bytes
	if s.inlineCopies(f.view, volume) < f.copies(volume) {
		h.Segments, h.DegradedSegments, h.DegradedBytes = h.GetSegments()+1, h.GetDegradedSegments()+1, h.GetDegradedBytes()+bytes
	}
}

// countReplicas also counts those of a file that is not closed yet, which a drain has to wait for.
func (f *findings) countReplicas(s *api.TreeSegment) {
	h := cmp.Or(f.volumes[s.GetVolume()], &api.VolumeHealth{})
	for _, r := range s.GetReplicas() {
		if w := cmp.Or(f.workers[r.GetWorker()], &api.WorkerReplicas{}); s.GetLive() > 0 || r.GetLength() > 0 {
			w.Replicas, w.Bytes, h.StoredBytes = w.GetReplicas()+1, w.GetBytes()+r.GetLength(), h.GetStoredBytes()+r.GetLength()
			if r.GetDamaged() {
				w.BadReplicas++
			}
		}
	}
}

func (s *surveyor) healthOf(f *findings) *api.NativeHealth {
	all := &api.NativeHealth{
		SurveyedMs: time.Now().UnixMilli(), RepairedBytes: s.repaired.Load(), CompactedBytes: s.compacted.Load(),
		ScrubbedBytes: s.scrubbed.Load(), DamagedReplicas: s.damaged.Load(), EncodedBytes: s.encoded.Load(), RebalancedBytes: s.rebalanced.Load(),
	}
	for _, volume := range f.Volumes {
		h := f.volumes[volume.ID]
		h.LastError = s.work.lastError(volume.ID, h.GetDegradedSegments()+h.GetUnavailableSegments() > 0)
		if err := s.stuckError(volume.ID); err != nil && h.GetDegradedSegments() > 0 {
			h.LastError = cmp.Or(h.GetLastError(), err.Error())
		}
		all.Volumes = append(all.Volumes, h)
	}
	for _, w := range f.Workers {
		all.Workers = append(all.Workers, f.workers[w.ID])
	}
	return all
}
