package kernel

import (
	"cmp"
	"context"
	"sync"
)

// Gate counts the work that changes a mount's state or notifies the kernel, and can hold new work back. While
// it is held and idle, that state can be handed to another process. The zero value is open.
type Gate struct {
	mu      sync.Mutex
	active  int
	idle    chan struct{} // made by who waits for that
	held    chan struct{} // closed when the hold ends; nil without one
	holding chan struct{} // closed when one begins; made by who waits for that
	shut    bool
}

// Enter waits while the gate is held. It reports false if the work is left to a successor; else Leave must follow.
func (g *Gate) Enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.held != nil {
		held := g.held
		g.mu.Unlock()
		<-held
		g.mu.Lock()
	}
	if !g.shut {
		g.active++
	}
	return !g.shut
}

// Extend counts what follows from work that has entered. It never waits, and Leave must follow.
func (g *Gate) Extend() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.active++
}

// Leave ends a piece of work.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active--; g.active == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
}

// Do calls work between Enter and Leave.
func (g *Gate) Do(work func()) {
	if g.Enter() {
		defer g.Leave()
		work()
	}
}

// Holding is closed when work that could wait for ever has to leave, and enter again.
func (g *Gate) Holding() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.holding == nil {
		g.holding = make(chan struct{})
	}
	return g.holding
}

// Hold holds new work back until Open or Shut.
func (g *Gate) Hold() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.held, g.holding = make(chan struct{}), cmp.Or(g.holding, make(chan struct{}))
	close(g.holding)
}

// AwaitIdle reports whether all work has ended before ctx has. Work may depend on what is held: a notification
// waits for locks that the kernel keeps for other requests.
func (g *Gate) AwaitIdle(ctx context.Context) bool {
	g.mu.Lock()
	if g.active == 0 {
		g.mu.Unlock()
		return true
	}
	idle := make(chan struct{})
	g.idle = idle
	g.mu.Unlock()
	select {
	case <-idle:
		return true
	case <-ctx.Done():
		return false
	}
}

// Open ends a hold.
func (g *Gate) Open() { g.endHold(false) }

// Shut ends a hold, and refuses all work from now on.
func (g *Gate) Shut() { g.endHold(true) }

func (g *Gate) endHold(shut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.held)
	g.held, g.holding, g.shut = nil, nil, shut
}
