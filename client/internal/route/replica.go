package route

import (
	"errors"
	"slices"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// declinedFor is how long an open file is read from its owners after the worker of this host has
// declined to keep a copy.
const declinedFor = time.Second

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
	for i, id := range m.placement.Owners(block.Key{File: k.File}, length, len(m.placement.Workers)) {
		switch w := m.members[id]; {
		case !w.here:
		case whole && i == 0:
			return owners
		case w.rank(tripped) == 0:
			w.optional, w.replica = true, whole || m.placement.Owners(k, length, 1)[0] != id
			return slices.Insert(slices.DeleteFunc(owners, func(o member) bool { return o.id == id }), 0, w)
		}
	}
	return owners
}
