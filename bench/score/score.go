// Package score collects the samples of a benchmark, compares them with targets, and prints both.
//
// Invariant: a target is always reported. If a figure that it needs is missing, it is "not
// measured", and never met.
package score

import (
	"slices"
	"strings"
)

// Kind says why a system takes part.
type Kind string

// The kinds of systems.
const (
	Ours     Kind = "millrace" // it has targets, and runs once for each build
	Peer     Kind = "peer"     // another product
	Baseline Kind = "baseline" // such as the local disk, or a release
)

// Key names a series.
type Key struct {
	Row    string `json:"row"`
	Phase  string `json:"phase,omitempty"`
	System string `json:"system"`
	Build  string `json:"build,omitempty"` // only if several are compared
}

// Work returns the row and the phase.
func (k Key) Work() string { return join(": ", k.Row, k.Phase) }

// Who returns the system and the build.
func (k Key) Who() string { return join(" ", k.System, k.Build) }

func join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}

// Series is the samples of one system at one piece of work.
type Series struct {
	Key

	Kind    Kind     `json:"kind"`
	Unit    string   `json:"unit"` // of Sample.Amount
	Samples []Sample `json:"runs"`
}

// spread returns the lowest, the median and the highest of a figure.
func (s *Series) spread(of func(Sample) float64) (low, median, high float64) {
	all := make([]float64, 0, len(s.Samples))
	for _, one := range s.Samples {
		all = append(all, of(one))
	}
	slices.Sort(all)
	n := len(all)
	return all[0], (all[(n-1)/2] + all[n/2]) / 2, all[n-1]
}

func (s *Series) median(of func(Sample) float64) float64 {
	_, median, _ := s.spread(of)
	return median
}

func (s *Series) highest(of func(Sample) float64) float64 {
	_, _, high := s.spread(of)
	return high
}

// cost returns the median of a CPU time for a GiB or for an operation, and its unit.
func (s *Series) cost(cpu func(Sample) float64) (float64, string) {
	each := s.median(func(s Sample) float64 { return cpu(s) / s.Amount })
	if s.Unit == MiB {
		return each * 1024, "s/GiB"
	}
	return each * 1e6, "us each"
}

// Results are those of one suite.
type Results struct {
	Suite    string    `json:"suite"`
	Series   []*Series `json:"series"`
	Findings []Finding `json:"findings"`
	// Omitted says which systems are missing or have failed, and why.
	Omitted []string `json:"omitted,omitempty"`
}

// Add records samples. The series of one piece of work stay together.
func (r *Results) Add(more Series) {
	at := len(r.Series)
	for i, s := range r.Series {
		if s.Key == more.Key {
			s.Samples = append(s.Samples, more.Samples...)
			return
		} else if s.Work() == more.Work() {
			at = i + 1
		}
	}
	r.Series = slices.Insert(r.Series, at, &more)
}

// Omit records why something was not measured, once.
func (r *Results) Omit(why string) {
	if !slices.Contains(r.Omitted, why) {
		r.Omitted = append(r.Omitted, why)
	}
}
