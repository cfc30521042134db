package upkeep

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
)

type priority int

const (
	lastCopies priority = iota
	repairs
	checks
	background // compaction, encoding that was asked for, and rescues from bad disks
	cold       // encoding by age, and after it scrubbing and rebalancing
	priorities
)

const (
	// For each worker that is up, tasksPerWorker tasks run at a time, of which one in
	// backgroundShare may be of the background.
	tasksPerWorker  = 3
	backgroundShare = 6
	maxRunning      = 256
	// maxLoad bounds the copies that one worker sends or receives at a time.
	maxLoad = 2 * tasksPerWorker

	// A segment whose task has failed waits for a time that doubles between these.
	leastBackoff = time.Second
	mostBackoff  = 10 * time.Minute
)

// task is what a survey found one segment to need. Repairs are decided anew when it runs.
type task struct {
	segment                uint64
	check                  []replicaID
	compact, encode, scrub bool
	move                   *move // may be nil
}

// checked is a replica that was read, and the epoch of its disk before that.
type checked struct {
	replicaID

	epoch uint64
}

type backoff struct {
	until time.Time
	pause time.Duration
}

// queue runs tasks, at most one for each segment. It is safe for concurrent use.
type queue struct {
	keeper  *Keeper
	running sync.WaitGroup

	mu           sync.Mutex
	waiting      [priorities][]task
	scrubs       []uint64
	moves        []task
	moving       int // tasks with a move that run
	active       map[uint64]bool
	inBackground int
	load         map[string]int       // copies under way, by their targets and sources
	paid         map[string]time.Time // until when a worker's bandwidth is used up
	released     *await.Broadcast     // load has fallen
	checked      []checked
	failed       map[uint64]backoff
	errors       map[uint64]string // the last, by volume
}

func newQueue(k *Keeper) *queue {
	return &queue{
		keeper: k, released: await.NewBroadcast(),
		paid:   make(map[string]time.Time),
		active: make(map[uint64]bool), load: make(map[string]int), failed: make(map[uint64]backoff), errors: make(map[uint64]string),
	}
}

// replace has the tasks of a survey take the place of those that wait, and reports whether there
// is, or will be, something to do. Moves that wait stay.
func (q *queue) replace(ctx context.Context, tasks [priorities][]task, moves []task) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting, q.moves = tasks, append(q.moves, moves...)
	maps.DeleteFunc(q.paid, func(_ string, until time.Time) bool { return time.Now().After(until) })
	maps.DeleteFunc(q.failed, func(_ uint64, b backoff) bool { return time.Since(b.until) > mostBackoff })
	q.startMore(ctx)
	return len(q.active)+len(q.failed) > 0
}

func (q *queue) addScrub(segment uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.scrubs) < maxTasks {
		q.scrubs = append(q.scrubs, segment)
	}
}

// accepts reports whether a segment does not wait after a failure.
func (q *queue) accepts(segment uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !time.Now().Before(q.failed[segment].until)
}

// isMoving reports whether moves wait or run.
func (q *queue) isMoving() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.moves)+q.moving > 0
}

// forgive has all that failed be tried again, and the moves be planned again, since the cluster has changed.
func (q *queue) forgive() {
	q.mu.Lock()
	defer q.mu.Unlock()
	clear(q.failed)
	q.moves = nil
}

// finishedAll reports whether no repair or check is left.
func (q *queue) finishedAll() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.active) == q.inBackground
}

// takeChecked returns the replicas that were checked since the last call.
func (q *queue) takeChecked() []checked {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.checked
	q.checked = nil
	return all
}

func (q *queue) lastError(volume uint64, matters bool) string {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !matters {
		delete(q.errors, volume)
	}
	return q.errors[volume]
}

// startMore needs the lock.
func (q *queue) startMore(ctx context.Context) {
	v := q.keeper.current()
	limit := min(tasksPerWorker*(len(v.Workers)-len(v.silent)), maxRunning)
	for len(q.active) < limit && ctx.Err() == nil {
		t, p, ok := q.next(q.inBackground <= limit/backgroundShare)
		if !ok {
			return
		}
		if q.active[t.segment] {
			continue
		}
		if q.active[t.segment] = true; p >= background {
			q.inBackground++
		}
		if t.move != nil {
			q.moving++
		}
		q.running.Go(func() { q.run(ctx, t, p) })
	}
}

func (q *queue) next(withBackground bool) (t task, _ priority, _ bool) {
	for p, tasks := range q.waiting {
		if len(tasks) > 0 && (priority(p) < background || withBackground) {
			q.waiting[p] = tasks[1:]
			return tasks[0], priority(p), true
		}
	}
	switch {
	case withBackground && len(q.scrubs) > 0:
		t, q.scrubs = task{segment: q.scrubs[0], scrub: true}, q.scrubs[1:]
	case withBackground && len(q.moves) > 0:
		t, q.moves = q.moves[0], q.moves[1:]
	default:
		return t, 0, false
	}
	return t, cold, true
}

func (q *queue) run(ctx context.Context, t task, p priority) {
	w := &work{Keeper: q.keeper, task: t, queue: q}
	err := w.do(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()
	if delete(q.active, t.segment); p >= background {
		q.inBackground--
	}
	if t.move != nil {
		q.moving--
	}
	q.checked = append(q.checked, w.checked...)
	if err == nil || errors.Is(err, errs.NotFound) { // it was freed meanwhile
		delete(q.failed, t.segment)
	} else if ctx.Err() == nil {
		q.noteFailure(ctx, w, err)
	}
	q.startMore(ctx)
}

func (q *queue) noteFailure(ctx context.Context, w *work, err error) {
	if len(q.failed) == 0 {
		q.keeper.Log.WarnContext(ctx, "a segment could not be repaired, moved, compacted or encoded; retrying", "segment", w.segment, "error", err)
	}
	q.errors[w.volume] = strings.ToValidUTF8(err.Error(), "?")
	if last, known := q.failed[w.segment]; known || len(q.failed) < maxTasks {
		pause := min(max(2*last.pause, leastBackoff), mostBackoff)
		q.failed[w.segment] = backoff{time.Now().Add(pause), pause}
	}
}
