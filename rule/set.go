package rule

import (
	"cmp"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// Set is all rules of a cluster. nil has none.
type Set struct {
	all    []*Terms
	byPath map[string]*Terms
}

// NewSet reads rules, each of another path. The error is errs.Invalid.
func NewSet(rules []Rule) (*Set, error) {
	s := &Set{byPath: make(map[string]*Terms, len(rules))}
	// A path comes before all that are below it.
	for _, r := range slices.SortedFunc(slices.Values(rules), func(a, b Rule) int { return cmp.Compare(a.Path, b.Path) }) {
		t, err := cmp.Or(s.At(r.Path), &Terms{}).under(r)
		if err != nil {
			return nil, errs.E(errs.Invalid, "read rule", r.Path, err)
		}
		s.all, s.byPath[r.Path] = append(s.all, &t), &t
	}
	return s, nil
}

// All returns the terms of each rule, in byte order of the paths.
func (s *Set) All() []*Terms {
	if s == nil {
		return nil
	}
	return s.all
}

// At returns what holds at an absolute path; nil if no rule is for it.
func (s *Set) At(path string) *Terms {
	if s == nil {
		return nil
	}
	for ; len(path) > 1; path = path[:max(strings.LastIndexByte(path, '/'), 0)] {
		if t := s.byPath[path]; t != nil {
			return t
		}
	}
	return s.byPath["/"]
}

// Below returns what path has beyond dir, without a slash in front, if it is dir or
// lies below it. Both are absolute and clean.
func Below(path, dir string) (rest string, ok bool) { return nspath.Rel(path, dir) }
