package gopool

import (
	"context"
	"sync"
)

// Owner runs tasks that outlast the requests that start them, until it is closed. It is safe for
// concurrent use.
type Owner struct {
	// Life ends when Close is called.
	Life context.Context //nolint:containedctx // of the tasks

	stop     context.CancelFunc
	starting sync.RWMutex // makes the check of Life and the start of a task one step
	pool     *Pool
}

// NewOwner makes an owner that keeps at most maxIdle goroutines without a task.
func NewOwner(maxIdle int) *Owner {
	o := &Owner{pool: New(maxIdle)}
	o.Life, o.stop = context.WithCancel(context.Background())
	return o
}

// Start starts a task, unless the owner is closed.
func (o *Owner) Start(task func()) bool {
	o.starting.RLock()
	defer o.starting.RUnlock()
	if o.Life.Err() != nil {
		return false
	}
	o.pool.Do(task)
	return true
}

// Close ends Life, and waits for all tasks. It is called once.
func (o *Owner) Close() {
	o.starting.Lock()
	o.stop()
	o.starting.Unlock()
	o.pool.Stop()
	o.pool.Wait()
}
