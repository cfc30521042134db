package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/internal/errs"
)

const (
	tableRules        = "rules"         // namespace path -> Rule
	tableRulesVersion = "rules-version" // metaKey -> Rules.Version
)

// Rules say what stays in the cache. What their settings mean is not known here: the
// leader has checked them, and their bounds.
type Rules struct {
	Version uint64 `json:"version"` // the log index of the last change
	List    []Rule `json:"list"`    // in byte order of the path
}

// Rule is what was set for a path and all below it.
type Rule struct {
	Path     Path              `json:"path"`
	Settings map[string]string `json:"settings,omitempty"`
}

// ChangeRule replaces the rule of a path. One without settings is removed.
type ChangeRule struct {
	Rule Rule `json:"rule"`
	// Was is the version of the rules that the change was checked against.
	Was uint64 `json:"was"`
}

// At returns the rule of exactly that path; one without settings if there is none.
func (r Rules) At(path Path) Rule {
	if i, found := r.index(path); found {
		return r.List[i]
	}
	return Rule{Path: path}
}

// With returns the list as ChangeRule would leave it.
func (r Rules) With(changed Rule) []Rule {
	i, found := r.index(changed.Path)
	before, after := r.List[:i], r.List[i:]
	if found {
		after = after[1:]
	}
	if len(changed.Settings) == 0 {
		return slices.Concat(before, after)
	}
	return slices.Concat(before, []Rule{changed}, after)
}

func (r Rules) index(path Path) (int, bool) {
	return slices.BinarySearchFunc(r.List, path, func(o Rule, p Path) int { return cmp.Compare(o.Path, p) })
}

// ruleTable has the cache rules.
type ruleTable struct{}

func (ruleTable) changes(c *Command) []change {
	return on(c.ChangeRule, changeRule)
}

func (ruleTable) load(tx *bbolt.Tx, s *State) error {
	return errors.Join(
		each(tx, tableRules, func(r Rule) { s.Rules.List = append(s.Rules.List, r) }),
		each(tx, tableRulesVersion, func(v uint64) { s.Rules.Version = v }),
	)
}

func changeRule(s *State, w writer, index uint64, c *ChangeRule) Result {
	const op = "change rule"
	path := string(c.Rule.Path)
	switch {
	case path == "" || len(path) > bbolt.MaxKeySize:
		return Result{Err: errs.E(errs.Invalid, op, "", fmt.Errorf("a path of %d bytes", len(path)))}
	case c.Was != s.Rules.Version:
		return Result{Err: errs.E(errs.Stale, op, path, errors.New("the rules were changed by another call at the same time"))}
	case len(c.Rule.Settings) == 0:
		w.remove(tableRules, path)
	default:
		w.put(tableRules, path, c.Rule)
	}
	s.Rules = Rules{Version: index, List: s.Rules.With(c.Rule)}
	w.put(tableRulesVersion, metaKey, index)
	return Result{Index: index}
}
