package rules

import (
	"context"
	"fmt"

	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/text"
	"millrace/rule"
	"millrace/ufs"
)

// maxSized bounds the files that are listed to see whether a pin can hold.
const maxSized = 100_000

// checkCapacity refuses a new pin or quota that surely cannot hold; set has the change. It
// spares users a rule that fails later. The bounds themselves are kept by the workers,
// so whatever does not answer counts as nothing.
func (s *Service) checkCapacity(ctx context.Context, set *rule.Set, old, next rule.Rule) error {
	sets := func(key string) bool { return next.Settings[key] != "" && next.Settings[key] != old.Settings[key] }
	p, t := next.Path, set.At(next.Path)
	pins := sets(rule.Pin) && t.Pinned
	if !pins && !(sets(rule.Quota) && t.Quota > 0 && pinsWithin(set, p)) {
		return nil
	}
	byRule, inQuota := s.toBePinned(ctx, set, t)
	pinned := s.pinnedAt(ctx, p)
	if t.Quota > 0 {
		now := s.pinnedInQuota(ctx, set, t.Settings[rule.Quota].From)
		if need := max(now, inQuota+max(now-pinned, 0)); need > t.Quota {
			return errs.E(errs.Invalid, opChangeRule, p, fmt.Errorf("%s would be below what is pinned there, which is at least %s", t.Cite(rule.Quota), text.Size(need))).
				WithHint("nothing was changed; choose a larger quota, or pin less")
		}
	}
	if pins {
		return s.checkPinShare(ctx, t, byRule, pinned)
	}
	return nil
}

// toBePinned sums the first files at the path of t that are to be pinned: those that its
// own rule pins, and those that count of the same quota.
func (s *Service) toBePinned(ctx context.Context, set *rule.Set, t *rule.Terms) (byRule, inQuota int64) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	files := 0
	for f, err := range s.Namespace.FilesAt(ctx, t.Path, "", false, func(ufs.LeftOut) {}) {
		if files++; err != nil || files > maxSized {
			break
		}
		at := set.At(f.Path)
		if !at.Pinned || at.Refuses(f.Path, f.Info.Size) != "" {
			continue
		}
		if at.Settings[rule.Pin].From == t.Path {
			byRule += f.Info.Size
		}
		if at.Settings[rule.Quota] == t.Settings[rule.Quota] {
			inQuota += f.Info.Size
		}
	}
	return byRule, inQuota
}

// pinnedInQuota sums what is pinned now of the files that count of the quota of a path.
func (s *Service) pinnedInQuota(ctx context.Context, set *rule.Set, p string) int64 {
	bytes := s.pinnedAt(ctx, p)
	for _, status := range s.Statuses(ctx, s.Raft.State(), stepTimeout) {
		if other := string(status.GetRule().GetPath()); nspath.Within(other, p) && set.At(other).Settings[rule.Quota].From != p {
			bytes -= status.GetPinnedBytes()
		}
	}
	return bytes
}

// checkPinShare refuses to pin more bytes than pin_share allows on the medium
// of t. Some of them may be pinned already.
func (s *Service) checkPinShare(ctx context.Context, t *rule.Terms, need, already int64) error {
	s.Workers.RefreshCounters(ctx, s.Members)
	workers := s.Members.Workers()
	var limit, taken, dirs int64
	for _, w := range workers {
		if len(w.GetTiers()) == 0 {
			return nil // its capacity is not known
		}
		for _, d := range w.GetTiers() {
			if t.Medium == "" || d.GetMedium() == t.Medium {
				limit, taken, dirs = limit+d.GetPinLimitBytes(), taken+d.GetPinnedBytes(), dirs+1
			}
		}
	}
	where := "the cache"
	if t.Medium != "" {
		where += " on " + t.Medium
	}
	switch others := max(taken-already, 0); {
	case len(workers) == 0:
	case dirs == 0:
		return errs.E(errs.Invalid, opChangeRule, t.Path, fmt.Errorf("no worker has a cache directory on %s", t.Medium)).
			WithHint("millrace status shows the media that there are; pin=yes takes any")
	case need > 0 && need+others > limit:
		return errs.E(errs.NoSpace, opChangeRule, t.Path, fmt.Errorf("at least %s are to be pinned, but pin_share allows %s of %s, and other pins take %s of that",
			text.Size(need), text.Size(limit), where, text.Size(others))).
			WithHint("nothing was changed; pin less, unpin something else, raise pin_share in [[worker.tier]], or add cache")
	}
	return nil
}
