package route

import (
	"errors"
	"slices"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// declinedFor is how long an open file is read from its owners after the worker of this host has
// declined to keep a copy.
const declinedFor = time.Second

const (
	// bulkSize is the length from which workers copy a file from each other, and may fill their links with it.
	bulkSize = 8 << 20
	// keeperPatience leaves the worker of this host time to give up a frozen source by itself.
	keeperPatience = 2 * maxHedgeDelay
)

// errDeclined is no failure of the worker.
var errDeclined = errs.E(errs.NotCached, "", "", errors.New("this host keeps no copy of it"))

// mayKeepReplica reports whether a host that reads the file may keep a replica. The workers of a single
// host do not copy each other's blocks.
func (f *Reader) mayKeepReplica(m *membership) bool {
	return !f.spread && !f.ticket.Load().Unsettled && (m.anyElsewhere || m.placement.PlacesWhole(f.size))
}

// declinedLeft returns for how much longer reads go past the worker of this host.
func (f *Reader) declinedLeft() time.Duration {
	return max(time.Duration(f.declinedUntil.Load()-f.router.clock.now()), 0)
}

// readOptions returns those of a read from w. Only the first choice may send the reader to the keeper.
func (f *Reader) readOptions(m *membership, w *member, first bool) blockio.ReadOptions {
	o := blockio.ReadOptions{Priority: blockio.PriorityRead, PlacementEpoch: m.placement.Epoch, Replica: w.replica, Optional: w.optional}
	if w.optional {
		o.Shared = f.shared.Load()
	} else if first && f.size >= bulkSize && !w.here && !f.shared.Load() {
		o.MayCopy = f.declinedLeft() > 0
	}
	return o
}

// noteShared sends the reads to the keeper, since the owner has seen other hosts read the file.
func (f *Reader) noteShared() {
	if !f.shared.Load() {
		f.declinedUntil.Store(0)
		f.shared.Store(true)
	}
}

// noteKeeper enters an answer of the keeper.
func (f *Reader) noteKeeper(err error) {
	if errors.Is(err, errDeclined) {
		f.avoidKeeper()
		err = errs.NoSpace
	}
	f.router.bypass.note(f.Ticket(), err)
}

func (f *Reader) avoidKeeper() {
	f.declinedUntil.Store(f.router.clock.now() + int64(declinedFor))
	f.choice.Store(nil)
}

// withKeeper puts the worker that keeps this host's copy of a file before the owners of one of its blocks.
// It is the same one for all blocks.
func (m *membership) withKeeper(owners []member, k block.Key, length int64, tripped func(block.WorkerID) bool) []member {
	if !m.anyHere {
		return owners
	}
	whole := m.placement.PlacesWhole(length)
	for i, id := range m.best(block.Key{File: k.File}, length, len(m.placement.Workers)) {
		switch w := m.members[id]; {
		case !w.here:
		case whole && i == 0:
			return owners
		case w.rank(tripped) == 0:
			w.optional, w.replica = true, whole || m.best(k, length, 1)[0] != id
			return slices.Insert(slices.DeleteFunc(owners, func(o member) bool { return o.id == id }), 0, w)
		}
	}
	return owners
}

// isPatient reports whether a slow read of a large file, on a host that may copy it, is left to its worker for now.
// The hedges of all hosts that read the file would meet at its next owners, and fetch it again.
func (v *hedgedRead) isPatient(m *membership) bool {
	f := v.f
	if f.size < bulkSize || !m.anyElsewhere || !m.anyHere || !f.mayKeepReplica(m) || time.Since(v.began) >= keeperPatience {
		return false
	}
	needed := append(m.best(v.key, f.size, 1), v.from.id)
	return !slices.ContainsFunc(needed, func(id block.WorkerID) bool { return !f.router.expected(m, id) || f.router.workers.silent(id) })
}
