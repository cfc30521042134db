// Package crew owns goroutines that are used again. A request to an under-store goes
// through deep stacks, and a new goroutine would have to grow its own each time, which
// costs a small file as much as its signature. A task never waits for a goroutine.
package crew

import (
	"sync"
	"sync/atomic"
	"time"
)

// keep is how long a goroutine waits for its next task.
const keep = 5 * time.Second

// Crew runs tasks. It is safe for concurrent use.
type Crew struct {
	most  int32         // goroutines kept
	tasks chan func()   // to one of those kept
	over  chan struct{} // closed at the stop

	idle    atomic.Int32
	working sync.WaitGroup
}

// New makes a crew that keeps at most so many goroutines without a task.
func New(most int) *Crew {
	return &Crew{most: int32(min(most, 1<<20)), tasks: make(chan func()), over: make(chan struct{})}
}

// Do starts the task. It must not be called once Stop has been.
func (c *Crew) Do(task func()) {
	select {
	case c.tasks <- task:
	default:
		c.working.Go(func() { c.work(task) })
	}
}

func (c *Crew) work(task func()) {
	timer := time.NewTimer(keep)
	defer timer.Stop()
	for {
		task()
		if c.idle.Add(1) > c.most {
			c.idle.Add(-1)
			return
		}
		timer.Reset(keep)
		select {
		case task = <-c.tasks:
			c.idle.Add(-1)
			continue
		case <-timer.C:
		case <-c.over:
		}
		c.idle.Add(-1)
		return
	}
}

// Stop has each goroutine end with its task.
func (c *Crew) Stop() { close(c.over) }

// Wait returns when all goroutines have ended.
func (c *Crew) Wait() { c.working.Wait() }
