package tier

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/internal/wait"
	"millrace/rule"
)

// reviewPause is after how many times the duration of a review the next one may begin.
const reviewPause = 50

// Rules say what stays in a store. The zero value has none.
type Rules struct {
	Set *rule.Set
	// Mounts are where the under-stores are bound, by the IDs of their mounts. No rule
	// is for the files of another one.
	Mounts map[uint64]string
	// Share is this store's part of each quota: 0 to 1.
	Share float64
}

// RuleUsage is what a store has of the files whose nearest rule is that of Path, in
// bytes and without replicas and outdated versions.
type RuleUsage struct {
	Path           string
	Cached, Pinned int64
}

// rulebook is one version of the rules, with the accounts of what is cached under
// them. nil has no rules.
type rulebook struct {
	Rules

	zones  map[*rule.Terms]*zone
	quotas map[string]*quota // by the path of their rule
}

// zone is the files that have the same nearest rule.
type zone struct {
	*rule.Terms

	places         []Place // at and below the rule's path, those of other zones included
	quota          *quota  // nil: none
	cached, pinned atomic.Int64
	nextExpiry     atomic.Int64 // in Unix nanoseconds: no file is looked at before
}

// rulebooks are the current rules and, while they change, those before. A part in the
// path index is in the accounts of the one that its bit unitBook names.
type rulebooks struct {
	turn    sync.Mutex // one change at a time; taken before all other locks
	books   [2]atomic.Pointer[rulebook]
	current atomic.Uint32
	due     atomic.Bool    // a part is on the wrong medium, or is not admitted
	work    progress.Group // of SetRules, and of evictions for quotas
}

func (r *rulebooks) now() *rulebook { return r.books[r.current.Load()].Load() }

func newRulebook(r Rules) *rulebook {
	if len(r.Set.All()) == 0 {
		return nil
	}
	b := &rulebook{Rules: r, zones: map[*rule.Terms]*zone{}, quotas: map[string]*quota{}}
	mounts := slices.Sorted(maps.Keys(r.Mounts))
	for _, t := range r.Set.All() {
		z := &zone{Terms: t}
		for _, id := range mounts {
			if rest, ok := rule.Below(t.Path, r.Mounts[id]); ok {
				z.places = append(z.places, Place{id, rest})
			} else if _, ok := rule.Below(r.Mounts[id], t.Path); ok {
				z.places = append(z.places, Place{MountID: id})
			}
		}
		from := t.Settings[rule.Quota].From
		if t.Quota > 0 && from == t.Path {
			b.quotas[from] = newQuota(b, z)
		}
		z.quota, b.zones[t] = b.quotas[from], z
	}
	return b
}

// pathOf returns the path of a file in the namespace; "" if its mount is not bound.
func (b *rulebook) pathOf(mountID uint64, path string) string {
	at, bound := b.Mounts[mountID]
	if !bound || path == "" {
		return at
	}
	return strings.TrimSuffix(at, "/") + "/" + path
}

// zoneAt returns the zone of a file; nil if no rule is for it.
func (b *rulebook) zoneAt(mountID uint64, path string) *zone {
	if b == nil || b.Mounts[mountID] == "" {
		return nil
	}
	return b.zones[b.Set.At(b.pathOf(mountID, path))]
}

func (b *rulebook) zoneOf(p *part) *zone { return b.zoneAt(p.mountID, p.path()) }

// admits is Store.Admits.
func (b *rulebook) admits(f File) error {
	z := b.zoneAt(f.MountID, f.Path)
	if z == nil {
		return nil
	}
	if key := z.Refuses(b.pathOf(f.MountID, f.Path), f.Length); key != "" {
		return errs.E(errs.Invalid, "", "", &RuleError{z.Cite(key) + " keeps the file out of the cache; change the rule, or leave the file out"})
	}
	return nil
}

// RuleError is the cause of what a rule refuses. It names the rule and the remedy.
type RuleError struct{ text string }

func (e *RuleError) Error() string { return e.text }

// Admits returns errs.Invalid if a rule keeps a file out of the cache, or pins it to
// another medium than m. The empty medium is any.
func (s *Store) Admits(f File, m Medium) error {
	b := s.rules.now()
	if z := b.zoneAt(f.MountID, f.Path); m != "" && z != nil && z.Medium != "" && Medium(z.Medium) != m {
		return errs.E(errs.Invalid, "", "", &RuleError{fmt.Sprintf("%s keeps the file off %s; change the rule, or name no medium", z.Cite(rule.Pin), m)})
	}
	return b.admits(f)
}

// SetRules replaces the rules. When it returns, what they pin is pinned, what they do
// not admit is dropped, and of what exceeds a quota all is evicted that can be. Run
// moves pinned files to their medium. It goes over all cached files, while the store
// goes on.
func (s *Store) SetRules(r Rules) {
	s.rules.turn.Lock()
	defer s.rules.turn.Unlock()
	b := newRulebook(r)
	if b == nil && s.rules.now() == nil {
		return
	}
	next := 1 - s.rules.current.Load()
	s.rules.books[next].Store(b)
	s.rules.current.Store(next)
	for p := range s.paths.from(nil) {
		p.mu.Lock()
		refused := p.has(partIndexed) && p.book() != next && !s.enroll(p)
		p.mu.Unlock()
		if refused {
			s.DropFile(p.id)
		}
		s.rules.work.Report(progress.Step{Files: 1})
	}
	s.trimQuotas(b)
}

// FollowRules reports the progress of SetRules to ctx until stop is called, whoever calls that.
func (s *Store) FollowRules(ctx context.Context) (stop func()) { return s.rules.work.Join(ctx) }

// book returns the number of the rulebook that has p in its accounts.
func (p *part) book() uint32 { return p.state.Load() & unitBook / unitBook }

// enroll enters p, which is in the path index, in the accounts of the current rules,
// and pins it as they say. It reports whether they admit it. p.mu is held.
func (s *Store) enroll(p *part) (admitted bool) {
	p.state.And(^unitBook)
	p.state.Or(s.rules.current.Load() * unitBook)
	b := s.rules.books[p.book()].Load()
	z := b.zoneOf(p)
	s.accountAll(p, 1)
	s.repin(p, z)
	if z == nil {
		return true
	}
	admitted = b.admits(p.asFile()) == nil
	if !admitted || z.pins(p) && s.isAstray(p, Medium(z.Medium)) {
		s.rules.due.Store(true)
	}
	return admitted
}

// countsForRules reports whether p belongs in the accounts of its zone and its quota.
func (p *part) countsForRules() bool { return p.state.Load()&(unitReplica|unitOutdated) == 0 }

// accountOf returns the zone that counts p; nil if none does. p.mu is held.
func (s *Store) accountOf(p *part) *zone {
	if !p.has(partIndexed) || !p.countsForRules() {
		return nil
	}
	return s.rules.books[p.book()].Load().zoneOf(p)
}

// accountAll adds all bytes of p to its zone, or with a sign of -1 takes them off.
// p.mu is held.
func (s *Store) accountAll(p *part, sign int64) {
	if z := s.accountOf(p); z != nil {
		p.all(func(u *unit) { z.add(u, sign*u.cachedBytes()) })
	}
}

// add counts bytes that u has gained or lost. nil counts nothing.
func (z *zone) add(u *unit, bytes int64) {
	if z == nil || u.isReplica() {
		return
	}
	z.cached.Add(bytes)
	if u.isKept() {
		z.pinned.Add(bytes)
	}
	if z.quota != nil {
		z.quota.cached.Add(bytes)
	}
}

// RuleUsage returns what is cached under each rule, in the order of their paths.
func (s *Store) RuleUsage() (all []RuleUsage) {
	if b := s.rules.now(); b != nil {
		for _, t := range b.Set.All() {
			all = append(all, RuleUsage{Path: t.Path, Cached: b.zones[t].cached.Load(), Pinned: b.zones[t].pinned.Load()})
		}
	}
	return all
}

// partsOf yields the parts of a zone, in order of their paths.
func (s *Store) partsOf(b *rulebook, z *zone) iter.Seq[*part] {
	return func(yield func(*part) bool) {
		for _, at := range z.places {
			for p := range s.paths.within(at, nil) {
				if b.zoneOf(p) == z && !yield(p) {
					return
				}
			}
		}
	}
}

// keepRules reviews the store again and again, until ctx ends.
func (s *Store) keepRules(ctx context.Context) {
	for pause := checkInterval; wait.For(ctx, pause) == nil; {
		pause = min(max(checkInterval, reviewPause*s.review(ctx)), 10*time.Minute)
	}
}

// review does what the rules want and could not be done when it arose, since files
// were in use or there was no space. It returns how long that took, without the moves.
func (s *Store) review(ctx context.Context) time.Duration {
	b, began := s.rules.now(), time.Now()
	if b == nil {
		return 0
	}
	s.trimQuotas(b)
	all := s.rules.due.Swap(false) || slices.ContainsFunc(s.current(), (*dir).overPinned)
	var moving time.Duration
	for _, t := range b.Set.All() {
		z := b.zones[t]
		if !all && (!z.Pinned || z.pinned.Load() == z.cached.Load()) {
			continue
		}
		for p := range s.partsOf(b, z) {
			if ctx.Err() != nil || s.rules.now() != b {
				s.rules.due.Store(true)
				return 0
			}
			moving += s.reviewPart(ctx, b, p)
		}
	}
	return time.Since(began) - moving
}

// reviewPart drops, pins or moves p, and returns how long a move took that succeeded.
func (s *Store) reviewPart(ctx context.Context, b *rulebook, p *part) time.Duration {
	if b.admits(p.asFile()) != nil {
		s.DropFile(p.id)
		return 0
	}
	p.mu.Lock()
	z := s.accountOf(p)
	if z != nil {
		s.repin(p, z)
	}
	astray := z.pins(p) && s.isAstray(p, Medium(z.Medium)) && p.ownedBytes() > 0
	p.mu.Unlock()
	if !astray || !s.HasMedium(Medium(z.Medium)) {
		return 0
	}
	began := time.Now()
	if err := s.moveOnto(ctx, p, Medium(z.Medium), nil); err != nil {
		s.rules.due.Store(true)
		return 0
	}
	return time.Since(began)
}
