// Package placement answers, for one worker, which worker owns a block and whether a cached copy
// is therefore a replica.
package placement

import (
	"sync/atomic"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/tier"
)

// View is the newest placement that a worker has heard of. It is safe for concurrent use, and
// takes no lock.
type View struct {
	self    block.WorkerID
	current atomic.Pointer[block.Placement] // nil until a master has sent one
}

// NewView returns the view of the worker self, which knows no placement yet.
func NewView(self block.WorkerID) *View { return &View{self: self} }

// Self returns the worker's own ID.
func (v *View) Self() block.WorkerID { return v.self }

// Set replaces the placement.
func (v *View) Set(in *api.Placement) {
	p := &block.Placement{Epoch: in.GetEpoch(), WholeFileLimit: in.GetWholeFileLimit()}
	for _, w := range in.GetWorkers() {
		p.Workers = append(p.Workers, block.PlacedWorker{ID: block.WorkerID(w.GetId()), Weight: w.GetWeight()})
	}
	v.current.Store(p)
}

// Epoch returns the epoch of the placement, or 0 if none is known.
func (v *View) Epoch() uint64 {
	if p := v.current.Load(); p != nil {
		return p.Epoch
	}
	return 0
}

// Workers returns how many workers own blocks.
func (v *View) Workers() int {
	if p := v.current.Load(); p != nil {
		return len(p.Workers)
	}
	return 0
}

// Share returns the fraction of all blocks that the worker owns.
func (v *View) Share() float64 {
	var mine, all float64
	if p := v.current.Load(); p != nil {
		for _, w := range p.Workers {
			if all += float64(w.Weight); w.ID == v.self {
				mine = float64(w.Weight)
			}
		}
	}
	if mine == 0 {
		return 0
	}
	return mine / all
}

// Unit returns the key by which the byte at off is placed: its block's, or its whole
// file's.
func (v *View) Unit(t *block.Ticket, off int64) block.Key {
	k := block.Key{File: t.FileID, Index: uint32(t.Geometry().BlockOf(off))}
	if p := v.current.Load(); p != nil {
		k = p.Unit(k, t.Length)
	}
	return k
}

// Owner returns the worker that owns the byte at off, or "" if none is known.
func (v *View) Owner(t *block.Ticket, off int64) block.WorkerID {
	p := v.current.Load()
	if p == nil {
		return ""
	}
	owners := p.Owners(v.Unit(t, off), t.Length, 1)
	if len(owners) == 0 {
		return ""
	}
	return owners[0]
}

// Spreads reports whether the blocks of the ticket's file have different owners.
func (v *View) Spreads(t *block.Ticket) bool {
	p := v.current.Load()
	return p != nil && len(p.Workers) > 1 && !p.PlacesWhole(t.Length)
}

// maxGap bounds the blocks that NextOwned looks at.
const maxGap = 256

// NextOwned returns where the first block that this worker owns begins, at or after the start of
// a block. It returns off if there is none nearby.
func (v *View) NextOwned(t *block.Ticket, off int64) int64 {
	step := t.Geometry().BlockSize
	for next := off; v.Spreads(t) && next < min(t.Length, off+maxGap*step); next += step {
		if v.Owner(t, next) == v.self {
			return next
		}
	}
	return off
}

// Role says as what a worker caches bytes.
type Role uint8

// The roles.
const (
	Owned    Role = iota
	Replica       // another worker owns them, and the client wants them here too
	Optional      // a replica that is kept only if the tier admits it
)

// RoleOf returns the role of what a request brings.
func (v *View) RoleOf(t *block.Ticket, req blockio.ReadRequest) Role {
	if !req.Replica || t.Unsettled {
		return Owned
	}
	switch owner := v.Owner(t, req.Extent.Offset); {
	case owner == "" || owner == v.self:
		return Owned
	case req.Optional:
		return Optional
	}
	return Replica
}

// FileOf returns the ticket's file as the tier is to cache it.
func (v *View) FileOf(t *block.Ticket, role Role) tier.File {
	f := tier.FileOf(t)
	f.Replica, f.Optional = role != Owned, role == Optional
	if p := v.current.Load(); f.Replica && p != nil {
		f.Piecewise = !p.PlacesWhole(t.Length) && (role == Replica || t.Length > t.BlockSize)
	}
	return f
}
