package consensus

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/await"
)

// acks records what each follower has acknowledged to this node as its leader.
type acks struct {
	sent    atomic.Uint64 // the number of the newest request
	changed *await.Broadcast

	mu     sync.Mutex
	newest map[raft.ServerID]ack
}

// ack is a follower's progress in one term.
type ack struct {
	term    uint64
	request uint64 // the newest that it has answered
	index   uint64 // up to here its log equals the leader's
}

func newAcks() *acks { return &acks{changed: await.NewBroadcast(), newest: map[raft.ServerID]ack{}} }

// add records an answer. Answers may arrive in any order.
func (a *acks) add(id raft.ServerID, got ack) {
	a.mu.Lock()
	switch had := a.newest[id]; {
	case had.term < got.term:
		a.newest[id] = got
	case had.term == got.term:
		a.newest[id] = ack{term: got.term, request: max(had.request, got.request), index: max(had.index, got.index)}
	}
	a.mu.Unlock()
	a.changed.Notify()
}

// of returns a follower's progress in a term.
func (a *acks) of(id raft.ServerID, term uint64) ack {
	a.mu.Lock()
	defer a.mu.Unlock()
	if had := a.newest[id]; had.term == term {
		return had
	}
	return ack{}
}
