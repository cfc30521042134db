package suite

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/test/relay"
)

// Catalog returns the systems that can stand in for those of a row.
func Catalog() []system.System {
	return withPeers(append(layouts(), fourHostsTLS(), noWorkerTLS(), released(oneHost), released(noPassthrough), up(), system.Disk(), system.Tmpfs())...)
}

// Selection is a part of all suites, and changes to it.
type Selection struct {
	Suites  []string
	Only    []string // rows or whole suites; empty: all but optional rows
	Systems []string // a row's own or from the Catalog; empty: all of its own
	Peers   bool
	Link    *relay.Link // to the bucket; nil: each row's own. A row whose link changes has no targets
}

// Of returns what is selected.
func (sel Selection) Of(all []Suite) (chosen []Suite, _ error) {
	var suites, rows, known []string
	for _, s := range all {
		if suites = append(suites, s.Name); !slices.Contains(sel.Suites, s.Name) {
			continue
		}
		rows = append(rows, s.Name)
		part := Suite{Name: s.Name, About: s.About}
		for _, r := range s.Rows {
			rows = append(rows, r.Name)
			whole := len(sel.Only) == 0 || slices.Contains(sel.Only, s.Name)
			if !slices.Contains(sel.Only, r.Name) && (!whole || r.Optional) {
				continue
			}
			known = append(known, Names(candidates(r))...)
			if r = sel.change(r); len(r.Systems) > 0 {
				part.Rows = append(part.Rows, r)
			}
		}
		if part.Rows != nil {
			chosen = append(chosen, part)
		}
	}
	err := cmp.Or(among("-suite", sel.Suites, suites), among("-only", sel.Only, rows), among("-systems", sel.Systems, known))
	if err == nil && chosen == nil {
		err = errors.New("these flags select nothing; -list shows what there is")
	}
	return chosen, err
}

func candidates(r work.Row) systems {
	if r.Fixed {
		return r.Systems
	}
	return slices.Concat(r.Systems, Catalog())
}

func (sel Selection) change(r work.Row) work.Row {
	names, all := sel.Systems, candidates(r)
	if len(names) == 0 {
		names = Names(r.Systems)
	}
	r.Systems = nil
	for _, name := range names {
		if i := slices.Index(Names(all), name); i >= 0 && (sel.Peers || all[i].Kind != score.Peer) {
			r.Systems = append(r.Systems, all[i])
		}
	}
	if sel.Link != nil {
		link := *sel.Link
		if link.Watch = r.Link.Watch; link != r.Link {
			r.Link, r.Targets = link, nil
		}
	}
	return r
}

// Names returns those of some systems.
func Names(all []system.System) (names []string) {
	for _, s := range all {
		names = append(names, s.Name)
	}
	return names
}

func among(flag string, names, known []string) error {
	for _, name := range names {
		if !slices.Contains(known, name) {
			slices.Sort(known)
			return fmt.Errorf("%s %q: want some of %s", flag, name, strings.Join(slices.Compact(known), ", "))
		}
	}
	return nil
}
