package route

import "sync/atomic"

// budget limits hedges to a share of the reads. When all readers are stuck, nothing is
// earned, so a read that has waited for maxHedgeDelay may overdraw it. Only a few may at a
// time: all of them may be waiting for an under-store, whose load the hedges would double.
type budget struct {
	share     int64 // of a hedge that one read earns, in millionths
	saved     atomic.Int64
	overdrawn atomic.Int64 // hedges in flight beyond the share
}

const (
	wholeHedge = 1_000_000
	// maxSavedHedges bounds the savings, and also the overdraft.
	maxSavedHedges = 16
)

func newBudget(share float64) *budget {
	b := &budget{share: int64(share * wholeHedge)}
	if b.share > 0 {
		b.saved.Store(maxSavedHedges * wholeHedge)
	}
	return b
}

// earn counts a read.
func (b *budget) earn() {
	if b.saved.Load() < maxSavedHedges*wholeHedge {
		b.saved.Add(b.share)
	}
}

// spend takes one hedge, if there is one.
func (b *budget) spend() bool {
	for {
		saved := b.saved.Load()
		if saved < wholeHedge {
			return false
		}
		if b.saved.CompareAndSwap(saved, saved-wholeHedge) {
			return true
		}
	}
}

// overdraw takes a hedge beyond the share, if it may. repay must follow when that has ended.
func (b *budget) overdraw() bool {
	if b.overdrawn.Add(1) <= maxSavedHedges {
		return true
	}
	b.overdrawn.Add(-1)
	return false
}

func (b *budget) repay() { b.overdrawn.Add(-1) }
