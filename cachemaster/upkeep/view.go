package upkeep

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
)

// Absences are counted in ticks, not in time, so that a leader that was paused blames nobody. They
// begin when a worker has been silent for 3 s.
const (
	// urgentTicks is how long a segment with one copy left waits for its other workers.
	urgentTicks = 2
	// silentTicks is how long any other segment waits for a worker.
	silentTicks = 7
	// restartTicks is that for a worker that has stopped in good order, or whose host may be
	// starting like this master's.
	restartTicks = 300
)

// Worker is a registered worker.
type Worker struct {
	ID      string
	Address string // gRPC
	Domain  string // workers with the same one may be lost together
	// Up says that its heartbeats arrive and its disk works, Left that the last one announced its stop,
	// and Unheard that none has come since this master started.
	Up, Left, Unheard, Draining bool
	// DiskFault is why a worker whose heartbeats arrive is not Up.
	DiskFault string
}

// mayRead reports whether its replicas are worth a try. A disk that takes no writes may still be read.
func (w Worker) mayRead() bool { return w.Up || w.DiskFault != "" }

// Volume is a native under-store.
type Volume struct {
	ID     uint64
	Path   string
	Copies int
	// EncodeAfter is when a segment that has not changed is encoded; 0: never.
	EncodeAfter time.Duration
}

// Cluster is what a keeper must know beside the trees.
type Cluster struct {
	Index   uint64   // of the last entry of the log that was applied
	Workers []Worker // in a stable order
	Volumes []Volume
	// InlineQuorum is how many masters have synced inline bytes when their commit returns; 0 if there must be none.
	InlineQuorum int
}

// member is a worker with what the keeper has heard of it. The zero value is one that is not registered.
type member struct {
	Worker

	absent int             // ticks
	disk   *api.DiskReport // nil before its first report
}

// expected reports whether the worker is up, or may be back in a moment.
func (m member) expected() bool {
	return m.ID != "" && (m.Up || m.absent < silentTicks || (m.Left || m.Unheard) && m.absent < restartTicks)
}

// missed reports whether the worker has been away for longer than a segment with one copy waits.
func (m member) missed() bool { return m.absent >= urgentTicks && !m.Unheard }

// unfit returns what the worker has said against its disk.
func (m member) unfit() string { return cmp.Or(m.disk.GetUnfit(), m.DiskFault) }

// fit reports whether the worker takes new replicas, space apart.
func (m member) fit() bool { return m.Up && !m.Draining && m.disk.GetUnfit() == "" }

func (m member) full() bool { return m.disk != nil && m.disk.GetFreeBytes() < block.MinFreeSpace }

// hasSpaceFor reports whether a replica or shard of a segment fits. An attempt that fails takes space from writers.
func (m member) hasSpaceFor(s *api.TreeSegment) bool {
	bytes := s.GetLength()
	if tree.Encoded(s) {
		bytes = block.ShardFile(s.GetEncoding().GetLength())
	}
	return m.disk == nil || m.disk.GetFreeBytes() >= bytes
}

// view is the cluster at one moment. It never changes.
type view struct {
	Cluster

	members map[string]member
	silent  []string
	lasting int // the failure domains of the workers that do not drain, up or not
	// layout changes with all that decides where new segments go, and state with all that
	// decides what the others need.
	layout, state uint64
}

func newView(c Cluster, absent map[string]int, disks map[string]*api.DiskReport) *view {
	v, layout, state := &view{Cluster: c, members: make(map[string]member, len(c.Workers))}, fnv.New64a(), fnv.New64a()
	fmt.Fprint(layout, c.Volumes)
	for _, w := range c.Workers {
		// One whose disk hangs may send no heartbeats, but its renewals say that it is not merely starting.
		w.Unheard = w.Unheard && disks[w.ID].GetUnfit() == ""
		m := member{Worker: w, absent: absent[w.ID], disk: disks[w.ID]}
		if v.members[w.ID] = m; !w.Up {
			v.silent = append(v.silent, w.ID)
		}
		fmt.Fprintln(layout, w, m.fit(), m.full(), m.disk.GetEpoch())
		fmt.Fprint(state, m.expected(), m.missed(), m.disk.GetCapacityBytes() > 0, m.disk.GetBadDisks())
	}
	v.lasting = v.domains(func(m member) bool { return !m.Draining })
	v.layout = layout.Sum64()
	v.state = v.layout ^ state.Sum64()
	return v
}

// freeBeside returns the most free space that another worker has for copies, and whether all have reported theirs.
func (v *view) freeBeside(worker string) (most int64, known bool) {
	known = true
	for id, m := range v.members {
		if id != worker && takesCopies(m) {
			most, known = max(most, m.disk.GetFreeBytes()), known && m.disk != nil
		}
	}
	return most, known
}

// volume gives one copy to a volume that is not bound any more.
func (v *view) volume(id uint64) Volume {
	if i := slices.IndexFunc(v.Volumes, func(x Volume) bool { return x.ID == id }); i >= 0 {
		return v.Volumes[i]
	}
	return Volume{Copies: 1}
}

// copies returns how many a volume should have.
func (v *view) copies(volume uint64) int { return v.volume(volume).Copies }

// domains counts the failure domains of some workers.
func (v *view) domains(of func(member) bool) int {
	all := make(map[string]bool)
	for _, m := range v.members {
		if of(m) {
			all[m.Domain] = true
		}
	}
	return len(all)
}

func (v *view) places(id uint64, s *api.TreeSegment) *api.SegmentPlaces {
	all := &api.SegmentPlaces{Segment: id, Quorum: s.GetQuorum(), Encoding: s.GetEncoding(), Inline: s.GetInline()}
	for _, r := range s.GetReplicas() {
		if !unfinished(id, r) {
			all.Replicas = append(all.Replicas, v.place(r))
		}
	}
	return all
}

func (v *view) place(r *api.TreeReplica) *api.ReplicaPlace {
	m := v.members[r.GetWorker()]
	return &api.ReplicaPlace{
		Worker: r.GetWorker(), Id: r.GetId(), Length: r.GetLength(), Shard: r.GetShard(), Address: m.Address, Domain: m.Domain, Doubtful: r.GetDamaged() || !m.Up,
	}
}

// sources is places without the workers that are silent.
func (v *view) sources(id uint64, s *api.TreeSegment) *api.SegmentPlaces {
	all := v.places(id, s)
	all.Replicas = slices.DeleteFunc(all.GetReplicas(), func(r *api.ReplicaPlace) bool { return !v.members[r.GetWorker()].mayRead() })
	return all
}

// primary returns the worker that was given a segment's first replica.
func (v *view) primary(s *api.TreeSegment) member {
	if len(s.GetReplicas()) == 0 {
		return member{}
	}
	return v.members[s.GetReplicas()[0].GetWorker()]
}

// writing reports whether a segment's primary still writes it. One that has announced its stop is
// about to report the final lengths; else the end of its session closes the segment.
func (v *view) writing(s *api.TreeSegment) bool {
	return s.GetOpen() && (v.primary(s).Up || v.primary(s).Left)
}

// good is tree.Good, and also true of a replica that lags only because it is being written.
func (v *view) good(id uint64, s *api.TreeSegment, r *api.TreeReplica) bool {
	return tree.Good(s, r) || !r.GetDamaged() && r.GetId() == id && v.writing(s)
}

// unfinished reports whether a replica is a copy that has not been made.
func unfinished(segment uint64, r *api.TreeReplica) bool {
	return r.GetId() != segment && r.GetLength() == 0
}
