package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// slowestTests is how many tests the report names.
const slowestTests = 30

// times holds the seconds of each package and each top-level test.
type times map[test]float64

// print lists the packages, then the slowest tests, as far as they took a second.
func (ts times) print(w io.Writer) {
	var packages, tests []string
	slowestFirst := func(a, b test) int {
		return cmp.Or(cmp.Compare(ts[b], ts[a]), cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.name, b.name))
	}
	for _, t := range slices.SortedFunc(maps.Keys(ts), slowestFirst) {
		switch {
		case ts[t] < 1:
		case t.name == "":
			packages = append(packages, fmt.Sprintf("%7.1f %s\n", ts[t], t.pkg))
		case len(tests) < slowestTests:
			tests = append(tests, fmt.Sprintf("%7.1f %s %s\n", ts[t], t.pkg, t.name))
		}
	}
	if len(packages) > 0 {
		fmt.Fprint(w, "seconds by package:\n", strings.Join(packages, ""))
	}
	if len(tests) > 0 {
		fmt.Fprint(w, "the slowest tests:\n", strings.Join(tests, ""))
	}
}
