package tier

import (
	"fmt"
	"sync"

	"millrace/internal/errs"
	"millrace/tier/internal/index"
)

// replicas are the parts of a directory that another worker owns and that are kept for the
// programs of this host as well. They are evicted next after older versions, and take a share
// of the directory at most. Each is evicted as a whole, and counts with the whole length of its
// file from its first reservation on. Single blocks can be replicas too (replicablock.go).
type replicas struct {
	paced

	shareMu sync.Mutex
	charged int64
}

// take charges n bytes, if limit allows it.
func (r *replicas) take(n, limit int64) bool {
	r.shareMu.Lock()
	defer r.shareMu.Unlock()
	if r.charged+n > limit {
		return false
	}
	r.charged += n
	return true
}

// charge charges n bytes, which may be negative, whatever the limit.
func (r *replicas) charge(n int64) {
	r.shareMu.Lock()
	defer r.shareMu.Unlock()
	r.charged += n
}

func (r *replicas) bytes() int64 {
	r.shareMu.Lock()
	defer r.shareMu.Unlock()
	return r.charged
}

// isReplica reports whether u is kept as a replica. A part is one or is not for all its life, so no lock is
// needed for it.
func (u *unit) isReplica() bool { return (u.state.Load()|u.part.state.Load())&unitReplica != 0 }

// kind returns what the records of u say that it is.
func (u *unit) kind() index.Kind {
	if u.isReplica() {
		return index.KindReplica
	}
	return index.KindCached
}

// orderOf returns the eviction order that u is in.
func (d *dir) orderOf(u *unit) policy {
	if u.isReplica() {
		return &d.replicas
	}
	return d.queue
}

// units returns all units in the order in which a later run is to add them.
func (d *dir) units() []*unit {
	d.kept.mu.Lock() // none passes from one list to another meanwhile
	defer d.kept.mu.Unlock()
	return append(d.kept.list.appendTo(d.replicas.units()), d.queue.units()...)
}

// nextToEvict returns the next eviction candidate; nil if all units are pinned. Replicas come
// first, unless many candidates in a row were refused because somebody has them open.
func (d *dir) nextToEvict(refused int) *unit {
	if refused < maxRefused/2 {
		if u := d.replicas.nextToEvict(); u != nil {
			return u
		}
	}
	return d.queue.nextToEvict()
}

// replicaCharge is what u counts of the replicas' share if it is a replica.
func (d *dir) replicaCharge(u *unit) int64 { return roundUp(u.size(), d.block) }

// shareOf returns what p counts of the replicas' share. p.mu is held.
func (d *dir) shareOf(p *part) (bytes int64) {
	if p.isReplica() {
		return d.replicaCharge(&p.unit)
	}
	p.all(func(u *unit) {
		if u.isReplica() {
			bytes += d.replicaCharge(u)
		}
	})
	return bytes
}

func (d *dir) replicaLimit() int64 {
	return int64(float64(d.ledger.state().limit) * d.cfg.ReplicaShare)
}

// shareHas reports whether so many more bytes of replicas need no other one to go.
func (d *dir) shareHas(bytes int64) bool {
	return bytes == 0 || d.replicas.bytes()+roundUp(bytes, d.block) <= d.replicaLimit()
}

// newReplicas calls fn with the units that the reservation brings into the share. p.mu is held.
func (r *Reservation) newReplicas(fn func(u *unit)) {
	switch p := r.p; {
	case p.isReplica() && p.dirIndex == noDir:
		fn(&p.unit)
	case r.optional && !p.isReplica() && !p.has(partDead):
		p.each(r.first, r.end, func(u *unit) {
			if u.isNewBlock() {
				fn(u)
			}
		})
	}
}

// takeShare charges n bytes to the replicas' share, and evicts other replicas until they fit.
// The error is of kind NoSpace if they cannot.
func (r *Reservation) takeShare(d *dir, n int64) error {
	limit := d.replicaLimit()
	if d.replicas.take(n, limit) {
		return nil
	}
	if n > limit {
		return fmt.Errorf("%w: a replica of %d bytes, %d may be taken by all of them", errs.NoSpace, n, limit)
	}
	d.evictMu.Lock()
	defer d.evictMu.Unlock()
	for refused := 0; !d.replicas.take(n, limit); {
		if err := d.failure(); err != nil {
			return err
		}
		u := r.nextReplica(d)
		if u == nil {
			return fmt.Errorf("%w: all replicas are in use", errs.NoSpace)
		}
		if !d.evict(u) {
			if refused++; refused > maxRefused {
				return fmt.Errorf("%w: others have the replicas open", errs.NoSpace)
			}
		}
	}
	return nil
}

// Replica reports whether the file was acquired as a replica. It is kept as what
// it was first acquired as.
func (h *Handle) Replica() bool { return h.replica }
