package tree

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
)

// A job builds a hidden tree (hidden.go) in attempts, and publishes it by one step. A snapshot then
// keeps the job's ID and record. Its removal is a job again, which hides the tree and wipes it.

const (
	// MaxSnapshots bounds those of a cluster.
	MaxSnapshots = 10_000
	// maxJobs bounds the jobs that may be under way when one is submitted, and those that are
	// remembered for jobHistory after their end.
	maxJobs    = 256
	jobHistory = time.Hour
)

var (
	errSnapshot error = errs.Errorf(errs.ReadOnly, "it belongs to a snapshot, which is read-only").
			WithHint("`millrace clone` makes a copy that can be written, and `millrace snapshot rm` removes a snapshot")
	errOvertaken error = errs.Errorf(errs.Canceled, "the job has ended or begun again")
)

// Snapshot is a snapshot or a job with its ID. The zero value stands for none.
type Snapshot struct {
	ID uint64
	*api.TreeSnapshot
}

// Exists is false for the zero value.
func (s Snapshot) Exists() bool { return s.TreeSnapshot != nil }

// Ended reports whether a job has nothing left to do.
func (s Snapshot) Ended() bool { return s.GetEndedNs() != 0 }

// Creating reports whether a job may yet publish its tree.
func (s Snapshot) Creating() bool { return s.Exists() && !s.Ended() && len(s.GetFailure()) == 0 }

// HiddenRoot returns the root of a job's tree while no directory has it; else 0.
func (s Snapshot) HiddenRoot() uint64 {
	if s.Ended() {
		return 0
	}
	return s.GetRoot()
}

// Job returns a job; the zero value if it is not remembered.
func (t *Tx) Job(id uint64) Snapshot { return Snapshot{id, load[api.TreeSnapshot](t, key(jobs, id))} }

// Snapshot returns a published snapshot; the zero value if there is none.
func (t *Tx) Snapshot(id uint64) Snapshot {
	return Snapshot{id, load[api.TreeSnapshot](t, key(snapshots, id))}
}

// Jobs yields the jobs, the oldest first.
func (t *Tx) Jobs() iter.Seq[Snapshot] { return t.records(jobs, 0) }

// Snapshots yields the published snapshots from an ID on, the oldest first.
func (t *Tx) Snapshots(from uint64) iter.Seq[Snapshot] { return t.records(snapshots, from) }

func (t *Tx) records(table byte, from uint64) iter.Seq[Snapshot] {
	return func(yield func(Snapshot) bool) {
		for rest, value := range t.scan(key(table), string(encodeNumber(from))) {
			if !yield(Snapshot{number(rest), decode[api.TreeSnapshot](t, value)}) {
				return
			}
		}
	}
}

// CheckWritable refuses an inode of a snapshot or of a hidden tree.
func (t *Tx) CheckWritable(n Inode) error {
	if n.GetReadOnly() || n.GetSnapshot() != 0 && t.Job(n.GetSnapshot()).HiddenRoot() != 0 {
		return errSnapshot
	}
	return nil
}

// LastPurgeable returns the last removal that no job needs.
func (t *Tx) LastPurgeable() uint64 {
	last := uint64(math.MaxUint64)
	for job := range t.Jobs() {
		if job.GetFrozen() != 0 {
			last = min(last, job.GetHeld())
		}
	}
	return last
}

func (c *change) stepSnapshot(op *api.TreeSnapshotStep) error {
	switch step := op.GetStep().(type) {
	case *api.TreeSnapshotStep_Submit:
		return c.submit(step.Submit, op.GetSchedule())
	case *api.TreeSnapshotStep_Remove:
		return c.removeSnapshot(c.Snapshot(op.GetId()))
	case *api.TreeSnapshotStep_Skip:
		c.noteRun(op.GetId(), c.now, step.Skip.GetFailure())
		return nil
	case *api.TreeSnapshotStep_Unschedule:
		c.delete(key(schedules, op.GetId()))
		return nil
	}
	job := c.Job(op.GetId())
	if job.GetVolume() != c.op.GetVolume() || job.Ended() {
		return errOvertaken
	}
	c.nextNumber() // see sharing.go
	frozen := job.GetFrozen()
	if err := c.stepJob(job, op); err != nil {
		return err
	}
	if c.save(key(jobs, job.ID), job.TreeSnapshot); job.GetFrozen() != frozen {
		c.volume.Frozen = 0
		for other := range c.Jobs() {
			if other.GetVolume() == job.GetVolume() {
				c.volume.Frozen = max(c.volume.GetFrozen(), other.GetFrozen())
			}
		}
	}
	return nil
}

func (c *change) stepJob(job Snapshot, op *api.TreeSnapshotStep) error {
	switch {
	case op.GetWipe():
		return c.wipe(job)
	case !job.Creating():
		return errOvertaken
	case op.GetFail() != nil:
		job.Kind, job.Failure, job.Frozen = op.GetFail().GetKind(), op.GetFail().GetFailure(), 0
		c.noteRun(job.GetSchedule(), 0, job.GetFailure())
		c.result.Id = job.ID
		return nil
	case op.GetBegin():
		return c.beginAttempt(job)
	case op.GetAttempt() != job.GetAttempt() || op.GetAttempt() == 0:
		return errOvertaken
	case op.GetSeen() != 0:
		job.Frozen = min(job.GetFrozen(), op.GetSeen())
		return nil
	case op.GetReserve() != 0 && job.GetRoot() == 0:
		job.Root, job.Numbers = c.Counter()+1, op.GetReserve()
		c.put(counterKey, encodeNumber(c.Counter()+job.GetNumbers()))
		c.result.Id = job.GetRoot()
		return nil
	case op.GetAdd() != nil:
		return c.addNodes(job, op.GetAdd().GetNodes())
	case op.GetReplace() != nil:
		return c.replaceNode(job, op.GetReplace())
	case op.GetPublish() != nil:
		return c.publish(job, op.GetPublish())
	default:
		return errs.Errorf(errs.Invalid, "it is no valid step of a job")
	}
}

func (c *change) submit(spec *api.TreeSnapshot, schedule *api.TreeSchedule) (err error) {
	job := Snapshot{c.nextNumber(), spec}
	job.Volume, job.TimeNs = c.op.GetVolume(), c.now
	if _, err := c.freePlace(job.GetAt()); err != nil {
		return err
	}
	if err := c.makeRoomFor(job); err != nil {
		return err
	}
	if schedule != nil {
		if job.Schedule, err = c.setSchedule(schedule); err != nil {
			return err
		}
	}
	c.noteRun(job.GetSchedule(), c.now, nil)
	c.save(key(jobs, job.ID), job.TreeSnapshot)
	c.result.Id = job.ID
	return nil
}

// makeRoomFor forgets old jobs, and refuses a new one that is too many or has another's target.
func (c *change) makeRoomFor(job Snapshot) error {
	var running, remembered int
	for _, other := range slices.Backward(slices.Collect(c.Jobs())) {
		switch {
		case other.Creating() && proto.Equal(other.GetAt(), job.GetAt()):
			return errs.Errorf(errs.Exists, "it is being made already")
		case !other.Ended():
			running++
		case remembered == maxJobs || c.now-other.GetEndedNs() > int64(jobHistory):
			c.delete(key(jobs, other.ID))
		default:
			remembered++
		}
	}
	if running >= maxJobs {
		return errs.Errorf(errs.Busy, "%d snapshots and clones are being made or removed", running).WithHint("try again later")
	} else if !job.GetClone() && len(c.rests(key(snapshots), MaxSnapshots))+running >= MaxSnapshots {
		return errs.Errorf(errs.NoSpace, "a cluster may have %d snapshots", MaxSnapshots).WithHint("remove some with `millrace snapshot rm`")
	}
	return nil
}

// beginAttempt freezes all contents, also future ones, until the leader has chosen its instant.
func (c *change) beginAttempt(job Snapshot) error {
	if job.GetRoot() != 0 {
		return errOvertaken
	}
	job.Attempt, job.TimeNs = c.Counter(), c.now
	if job.GetMethod() == api.SnapshotMethod_SNAPSHOT_METHOD_SHARE {
		job.Held, job.Frozen = c.Counter(), math.MaxUint64
	}
	c.result.Id = job.GetAttempt()
	return nil
}

func (c *change) publish(job Snapshot, totals *api.SnapshotTotals) error {
	root, err := c.inode(job.GetRoot())
	at, taken := c.freePlace(job.GetAt())
	if err = cmp.Or(err, taken); err != nil {
		return err
	}
	root.Links = 0
	c.attach(root, at)
	job.Totals, job.Frozen, job.EndedNs = totals, 0, cmp.Or(c.now, 1)
	if !job.GetClone() {
		c.save(key(snapshots, job.ID), job.TreeSnapshot)
	}
	return c.answer(root, nil)
}

func (c *change) removeSnapshot(s Snapshot) error {
	if s.GetVolume() != c.op.GetVolume() {
		return errs.NotFound
	}
	root := c.needInode(s.GetRoot())
	at := place{dir: c.needInode(root.GetParent()), name: string(root.GetName()), there: root}
	s.Target = []byte(c.Path(at.dir.ID, at.name))
	c.detach(at)
	c.hide(root, s)
	s.Removal, s.Kind, s.Failure, s.EndedNs = true, uint32(errs.NotFound), []byte("the snapshot was removed"), 0
	c.delete(key(snapshots, s.ID))
	c.save(key(jobs, s.ID), s.TreeSnapshot)
	c.result.Id = s.ID
	return nil
}

// dropJobsOf forgets the jobs and schedules of a volume that has no inodes but its root.
func (t *Tx) dropJobsOf(volume uint64) {
	for _, job := range slices.Collect(t.Jobs()) {
		if job.GetVolume() == volume {
			t.delete(key(jobs, job.ID))
		}
	}
	for _, s := range t.Schedules() {
		if s.GetVolume() == volume {
			t.delete(key(schedules, s.ID))
		}
	}
}
