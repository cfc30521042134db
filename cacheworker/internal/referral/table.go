// Package referral decides from which worker another one copies the pages of a large file, so that
// their owner need not send them to all. It sends and reads nothing itself.
//
// The owner's [Table] enters each worker that asks for pages as a holder of them, and refers it to an
// earlier holder. So each page travels down a binary tree of its own. Workers report their [Slowest]
// source when they ask, and the table prefers other holders to that one.
//
// Invariants:
//   - A worker is referred only to those that asked for the page before it did, so waits form no cycle.
//     One that asks again has lost its copy, for which others may wait, and is referred to the owner.
//   - Apart from that, a holder is the source of a page for two workers at most, and so is the owner.
//   - The table is bounded, and only a hint: forgetting starts a new tree.
//
// # One file on many hosts
//
// When many hosts read one model, their workers copy it from each other. While none fails or loses its copy, no
// worker sends the file more than twice. This applies to files of 8 MiB or more in clusters of four or more
// workers, and also to load --replicas.
//  1. Before each fetch, a worker asks the owner where to read. The owner sends a page to the first two workers,
//     and refers later ones to those that asked earlier, two to each.
//  2. Those pass the page on as it arrives. They fetch nothing for others, so hosts may read different parts of
//     the file.
//  3. What a source fails to deliver comes from the owner. Workers report their slowest source, and the owner
//     prefers others to it for 10 to 20 s.
//
// The owner forgets who has a part of the file a minute after it was last asked for.
// millrace_worker_peer_referred_bytes_total counts the bytes read
// by referral.
//
// Files of that size can fill the links, so in a cluster of any size a slow answer is not taken for a failure at
// once:
//   - A worker gives up on an owner or source after 2 times peer_timeout if that does not answer a new connection
//     either. Otherwise it waits 8 times that, and once more for each hop from the owner.
//   - A reader on a host with a worker hedges a request after 4 s; sooner if the worker that it asked, or the owner, has
//     failed or is suspect.
package referral

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
	"millrace/blockio"
)

const (
	// fanout is to how many workers a holder sends a page.
	fanout = 2
	// regionPages is how many pages are remembered and forgotten together.
	regionPages = 64
	// maxHolders bounds the holders of all regions: a TiB of copies, in about 20 MiB of memory.
	maxHolders = 1 << 16
	// regionTTL is how long a region is remembered after it was last asked for.
	regionTTL = time.Minute
	// MinLength is the length from which a file is worth a further round trip for each fetch.
	MinLength = 8 << 20
)

// Pays reports whether to ask for referrals for a file of that length, in a cluster of so many workers.
func Pays(length int64, workers int) bool { return length >= MinLength && workers > 1+fanout }

// Table remembers which workers have lately asked for the pages that one worker owns. It is safe for
// concurrent use.
type Table struct {
	owner block.WorkerID

	mu      sync.Mutex
	regions *simplelru.LRU[regionKey, *region]
	holders int // of all regions
	lags    lags
}

type regionKey struct {
	file  block.FileID
	index int64
}

// NewTable returns the empty table of a worker.
func NewTable(owner block.WorkerID) *Table {
	t := &Table{owner: owner, lags: newLags()}
	evicted := func(_ regionKey, r *region) { t.holders -= len(r.holders) }
	t.regions, _ = simplelru.NewLRU(maxHolders, evicted) // fails only for a size below one
	return t
}

// Refer returns the sources of req.Extent in order, and enters the asker as a holder of its pages.
func (t *Table) Refer(file *block.Ticket, asker block.WorkerID, req blockio.ReferRequest) (all []blockio.Referral) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lags.note(req.Slowest)
	t.evict()
	geo := file.Geometry()
	for page, end := geo.PageRange(req.Extent); page < end; {
		r, at := t.region(regionKey{file.FileID, page / regionPages}), page%regionPages
		to := t.holder(r, asker)
		from := r.source(to, at, t.lags)
		pages := to.copyFrom(from, at, min(at+end-page, regionPages))
		e := geo.PagesExtent(page, page+pages).Intersect(req.Extent)
		next := blockio.Referral{Extent: e, Worker: from.id, Depth: int(from.pages[at].depth)}
		if last := len(all) - 1; last >= 0 && all[last].Worker == next.Worker && all[last].Depth == next.Depth {
			all[last].Extent.Length += e.Length
		} else {
			all = append(all, next)
		}
		page += pages
	}
	return all
}

// evict forgets the regions that have expired or exceed the bound.
func (t *Table) evict() {
	for {
		if _, r, ok := t.regions.GetOldest(); !ok || t.holders < maxHolders && time.Since(r.used) < regionTTL {
			return
		}
		t.regions.RemoveOldest()
	}
}

// region finds or adds a region, and marks it as used.
func (t *Table) region(key regionKey) *region {
	r, ok := t.regions.Get(key)
	if !ok {
		r = new(region)
		t.regions.Add(key, r)
		owner := t.holder(r, t.owner)
		for i := range owner.pages {
			owner.pages[i].slots = fanout
		}
	}
	r.used = time.Now()
	return r
}

// holder finds or adds a holder.
func (t *Table) holder(r *region, id block.WorkerID) *holder {
	if i := slices.IndexFunc(r.holders, func(h *holder) bool { return h.id == id }); i >= 0 {
		return r.holders[i]
	}
	h := &holder{id: id}
	r.holders = append(r.holders, h)
	t.holders++
	return h
}

// region has the trees of regionPages pages.
type region struct {
	holders []*holder // the owner first
	used    time.Time
}

// holder is a worker that has asked for some pages of a region.
type holder struct {
	id    block.WorkerID
	pages [regionPages]node
}

// node is a holder's place in the tree of one page. It is zero if the holder has not asked for the page.
type node struct {
	depth uint8 // hops from the owner
	slots uint8 // how many more workers may be referred to it
}

func (h *holder) asked(page int64) bool { return h.pages[page].depth > 0 }

// source returns the holder with a free slot that is closest to the owner. A slow one counts as further away.
func (r *region) source(to *holder, page int64, slow lags) *holder {
	best, least := r.holders[0], math.MaxInt
	if to.asked(page) || best.pages[page].slots > 0 {
		return best
	}
	for _, h := range r.holders {
		if n := h.pages[page]; n.slots > 0 && int(n.depth) < least {
			if cost := int(n.depth) + slow.penalty(h.id); cost < least {
				best, least = h, cost
			}
		}
	}
	return best
}

// copyFrom makes h a child of from, for the first page and for as many before end as from serves equally
// well. It returns how many pages those are.
func (h *holder) copyFrom(from *holder, first, end int64) int64 {
	page, depth := first, from.pages[first].depth
	for ; page < end && !h.asked(page) && from.pages[page].slots > 0 && from.pages[page].depth == depth; page++ {
		from.pages[page].slots--
		h.pages[page] = node{depth: depth + 1, slots: fanout}
	}
	return max(page-first, 1) // a page that is asked for again keeps its place
}
