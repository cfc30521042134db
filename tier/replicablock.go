package tier

import "millrace/tier/internal/index"

// A large file that is spread over the workers has one backing file on each, so that a complete copy can
// be handed out. There, owned blocks lie beside replicas of other workers' blocks. Each of these counts
// and is evicted like a replica of its own.

func (u *unit) isReplicaBlock() bool { return u.isBlock() && u.state.Load()&unitReplica != 0 }

// isNewBlock reports whether u is a block that is neither owned nor a replica yet.
func (u *unit) isNewBlock() bool {
	return u.isBlock() && u.state.Load()&(unitReplica|unitCharged|unitKept|claimMask) == 0
}

// fillsReplicaBlocks reports whether the reservation is for replicas alone, which no rule pins or counts.
func (r *Reservation) fillsReplicaBlocks() bool {
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	all := true
	r.p.each(r.first, r.end, func(u *unit) { all = all && (u.isReplicaBlock() || r.optional && u.isNewBlock()) })
	return all
}

// leaveShare gives back what a block counts of the replicas' share. The lock of its part is held.
func (d *dir) leaveShare(u *unit) {
	if u.isReplicaBlock() {
		d.replicas.charge(-d.replicaCharge(u))
	}
}

// replicaBlocks returns the indexes of the blocks that are replicas of their own.
func (p *part) replicaBlocks() (indexes []uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.all(func(u *unit) {
		if u.isReplicaBlock() {
			indexes = append(indexes, u.word)
		}
	})
	return indexes
}

// owns reports whether a page is present and no replica.
func (h *Handle) owns(page int64) bool {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	u := h.p.unitOf(page)
	return u.hasPage(page) && !u.isReplica()
}

// ownBlocks makes owned blocks of the replicas among those that h pins, as far as their quota allows.
func (h *Handle) ownBlocks(c *Claim) {
	var blocks []*unit
	h.p.mu.Lock()
	h.p.each(h.first, h.end, func(u *unit) {
		if u.isReplicaBlock() {
			blocks = append(blocks, u)
		}
	})
	h.p.mu.Unlock()
	for _, u := range blocks {
		r := Reservation{s: h.s, p: h.p}
		if z := h.s.rules.now().zoneOf(h.p); z != nil && z.quota != nil {
			if !h.s.takeQuota(z.quota, u.size(), c) {
				return
			}
			r.quota, r.quotaLeft = z.quota, u.size()
		}
		r.own(h.dir(), u)
	}
}

// own makes an owned block of u, and ends the reservation of its quota.
func (r *Reservation) own(d *dir, u *unit) {
	d.gate.RLock()
	defer d.gate.RUnlock()
	r.p.mu.Lock()
	defer r.p.mu.Unlock()
	if !u.isReplicaBlock() || r.p.has(partDead) || r.s.closed.Load() {
		r.spend(u.size(), func() {})
		return
	}
	d.leaveShare(u)
	d.setKind(u, index.KindCached)
	z := r.s.accountOf(r.p)
	r.spend(u.size(), func() { z.add(u, u.cachedBytes()) })
	if z.pins(r.p) {
		d.keep(u)
	}
	if err := d.index.Append(appendBlockKind(nil, u)); err != nil {
		d.ioError("record that a block is owned", err)
	}
}

// setKind moves a block to the eviction order of another kind. The lock of its part is held.
func (d *dir) setKind(u *unit, kind index.Kind) {
	queued := u.state.Load()&unitQueued != 0
	d.orderOf(u).remove(u)
	if u.state.And(^unitReplica); kind == index.KindReplica {
		u.state.Or(unitReplica)
	}
	if queued {
		d.orderOf(u).add(u)
	}
}

func appendBlockKind(b []byte, u *unit) []byte {
	return index.AppendFrame(b, &index.Record{Type: index.TypeBlockKind, Kind: u.kind(), Serial: u.part.serial, Block: u.word})
}

func (r *recovery) applyBlockKind(rec *index.Record) {
	if p := r.part(rec.Serial); p != nil && p.has(partByBlock) && !p.isReplica() {
		if u := p.set.blocks[rec.Block]; u != nil && u.kind() != rec.Kind {
			r.d.setKind(u, rec.Kind)
		}
	}
}
