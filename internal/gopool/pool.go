// Package gopool is a goroutine pool. A request to an under-store goes through deep stacks,
// and a new goroutine would have to grow its own each time, which costs a small file as much
// as its signature.
//
// Invariant: a task never waits for a goroutine. The pool bounds only the idle ones.
package gopool

import (
	"sync"
	"sync/atomic"
	"time"
)

// idleTimeout is how long a goroutine waits for its next task.
const idleTimeout = 5 * time.Second

// Pool runs tasks. It is safe for concurrent use.
type Pool struct {
	maxIdle int32
	tasks   chan func() // to an idle goroutine
	stopped chan struct{}

	idle    atomic.Int32
	working sync.WaitGroup
}

// New makes a pool that keeps at most maxIdle goroutines without a task.
func New(maxIdle int) *Pool {
	return &Pool{maxIdle: int32(min(maxIdle, 1<<20)), tasks: make(chan func()), stopped: make(chan struct{})}
}

// Do starts the task. It must not be called after Stop.
func (p *Pool) Do(task func()) {
	select {
	case p.tasks <- task:
	default:
		p.working.Go(func() { p.work(task) })
	}
}

func (p *Pool) work(task func()) {
	timer := time.NewTimer(idleTimeout)
	defer timer.Stop()
	for {
		task()
		if p.idle.Add(1) > p.maxIdle {
			p.idle.Add(-1)
			return
		}
		timer.Reset(idleTimeout)
		select {
		case task = <-p.tasks:
			p.idle.Add(-1)
			continue
		case <-timer.C:
		case <-p.stopped:
		}
		p.idle.Add(-1)
		return
	}
}

// Stop makes each goroutine exit after its current task.
func (p *Pool) Stop() { close(p.stopped) }

// Wait returns when all goroutines have exited.
func (p *Pool) Wait() { p.working.Wait() }
