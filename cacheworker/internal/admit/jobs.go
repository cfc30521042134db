package admit

import (
	"context"
	"sync"
	"time"

	"millrace/block"
)

// paceStep is how much of a job's bandwidth it requests at once, and may save up.
const paceStep = 250 * time.Millisecond

// Job is a load job that has tasks on this worker. It pays for bytes before their fetch starts,
// so a reader of the same bytes never waits for the job's bandwidth. Unlike with a
// rate.Limiter, a new bandwidth also applies to callers that are already waiting.
type Job struct {
	loads *Loads
	id    string
	tasks int           // guarded by the lock of loads
	turn  chan struct{} // held by the item that is paying

	mu            sync.Mutex
	rate          float64 // bytes per second; 0 is unlimited
	asked, earned float64 // bytes so far
	at            time.Time
	changed       chan struct{} // closed when the rate changes
}

// Join returns the job for one more of its tasks, and sets the bandwidth of all of them, in
// bytes per second; 0 is unlimited. The task calls Leave at its end.
func (l *Loads) Join(id string, bandwidth int64) *Job {
	l.mu.Lock()
	defer l.mu.Unlock()
	j := l.jobs[id]
	if j == nil {
		j = &Job{loads: l, id: id, turn: make(chan struct{}, 1), changed: make(chan struct{})}
		l.jobs[id] = j
	}
	j.tasks++
	j.setRate(bandwidth)
	return j
}

// Leave ends one task of the job. The job is forgotten with its last task.
func (j *Job) Leave() {
	j.loads.mu.Lock()
	defer j.loads.mu.Unlock()
	if j.tasks--; j.tasks == 0 {
		delete(j.loads.jobs, j.id)
	}
}

func (j *Job) setRate(bandwidth int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if rate := float64(max(bandwidth, 0)); rate != j.rate {
		j.earn()
		j.rate = rate
		close(j.changed)
		j.changed = make(chan struct{})
	}
}

// earn credits the time that has passed. The lock is held.
func (j *Job) earn() {
	now := time.Now()
	j.earned = min(j.earned+j.rate*now.Sub(j.at).Seconds(), j.asked+j.rate*paceStep.Seconds())
	if j.at = now; j.rate == 0 {
		j.earned = j.asked
	}
}

// Step returns how many bytes to ask for at once: whole pages, and no more than most.
func (j *Job) Step(most int64) int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.rate == 0 {
		return most
	}
	return min(most, max(int64(j.rate*paceStep.Seconds())/block.PageSize, 1)*block.PageSize)
}

func (j *Job) limited() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rate > 0
}

// Pay waits until the job may fetch n more bytes.
func (j *Job) Pay(ctx context.Context, n int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.earn()
	j.asked += float64(n)
	for due := j.asked; j.rate > 0 && j.earned < due; j.earn() {
		if err := ctx.Err(); err != nil {
			j.earned += float64(n)
			return err
		}
		seconds := min((due-j.earned)/j.rate, time.Minute.Seconds())
		timer, changed := time.NewTimer(time.Duration(seconds*float64(time.Second))+time.Microsecond), j.changed
		j.mu.Unlock()
		select {
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		}
		timer.Stop()
		j.mu.Lock()
	}
	return nil
}
