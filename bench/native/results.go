package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"
)

// sample is one measurement. Times are in seconds.
type sample struct {
	Amount   float64 `json:"amount"` // MiB or operations
	Seconds  float64 `json:"seconds"`
	CPU      float64 `json:"cpu"`       // of the file system's processes
	BenchCPU float64 `json:"bench_cpu"` // of this one, with its system calls
}

func rate(s sample) float64 { return s.Amount / s.Seconds }

// series is the samples of one side in one row.
type series struct {
	Row     string   `json:"row"`
	Who     string   `json:"by"`
	InMiB   bool     `json:"in_mib"`
	Samples []sample `json:"runs"`
}

// spread returns the lowest, the median and the highest of a figure.
func (s *series) spread(of func(sample) float64) (low, median, high float64) {
	all := make([]float64, 0, len(s.Samples))
	for _, one := range s.Samples {
		all = append(all, of(one))
	}
	slices.Sort(all)
	n := len(all)
	return all[0], (all[(n-1)/2] + all[n/2]) / 2, all[n-1]
}

func (s *series) median(of func(sample) float64) float64 {
	_, median, _ := s.spread(of)
	return median
}

// cost returns the median CPU time for a GiB or for an operation, and its unit.
func (s *series) cost() (float64, string) {
	each := s.median(func(s sample) float64 { return s.CPU / s.Amount })
	if s.InMiB {
		return each * 1024, "s/GiB"
	}
	return each * 1e6, "us each"
}

// finding is a figure, with its target and verdict if it has a target.
type finding struct {
	Row      string `json:"row"`
	What     string `json:"what"`
	Measured string `json:"measured"`
	Target   string `json:"target,omitempty"`
	Verdict  string `json:"verdict,omitempty"`
}

type results struct {
	Series   []*series `json:"series"`
	Findings []finding `json:"findings"`
}

// find returns nil if the side has no sample in the row.
func (all *results) find(row, who string) *series {
	for _, s := range all.Series {
		if s.Row == row && s.Who == who {
			return s
		}
	}
	return nil
}

func (all *results) add(row, who string, inMiB bool, one sample) {
	fmt.Fprintf(os.Stderr, "%s, %s: %.2f s, %.0f a second\n", row, who, one.Seconds, rate(one))
	s := all.find(row, who)
	if s == nil {
		s = &series{Row: row, Who: who, InMiB: inMiB}
		all.Series = append(all.Series, s)
	}
	s.Samples = append(s.Samples, one)
}

// judge holds the samples of one of our sides, if it has any, against its target in a row.
func (all *results) judge(r row, who string, t target) {
	s := all.find(r.name, who)
	if s == nil || t.least == 0 {
		return
	}
	all.ratio(r.name, who+": "+r.title, who, r.yardstick, t.least)
	if t.mostCPU > 0 {
		cpu, unit := s.cost()
		all.atMost(r.name, who+": CPU", cpu, t.mostCPU, unit)
	}
}

// ratio compares the median rates of two sides. The yardstick may be missing.
func (all *results) ratio(row, what, who, yardstick string, least float64) {
	f := finding{row, what, "-", fmt.Sprintf("at least %g x %s", least, yardstick), "not measured"}
	if other := all.find(row, yardstick); other != nil {
		ratio := all.find(row, who).median(rate) / other.median(rate)
		f.Measured, f.Verdict = fmt.Sprintf("%.2f x", ratio), verdict(ratio >= least)
	}
	all.Findings = append(all.Findings, f)
}

func (all *results) atMost(row, what string, got, most float64, unit string) {
	all.Findings = append(all.Findings, finding{row, what, figure(got, unit), fmt.Sprintf("at most %g %s", most, unit), verdict(got <= most)})
}

// note records a figure that has no target.
func (all *results) note(row, what string, got float64, unit string) {
	all.Findings = append(all.Findings, finding{Row: row, What: what, Measured: figure(got, unit)})
}

func verdict(met bool) string {
	if met {
		return "met"
	}
	return "MISSED"
}

// figure prints three digits, or all that a larger number has.
func figure(v float64, unit string) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f %s", v, unit)
	}
	return fmt.Sprintf("%.3g %s", v, unit)
}

func (all *results) print(w io.Writer) error {
	fmt.Fprintln(w, "\nMedians. CPU is that of all processes of a file system: for JuiceFS with Redis and the S3 server.")
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nrow\twho\trate\trange\twall s\tCPU s\tCPU\tbench CPU s")
	for _, s := range all.Series {
		unit := "a second"
		if s.InMiB {
			unit = "MiB/s"
		}
		low, median, high := s.spread(rate)
		fmt.Fprintf(t, "%s\t%s\t%s\t%.0f to %.0f\t%.2f\t%.2f\t%s\t%.2f\n", s.Row, s.Who, figure(median, unit), low, high,
			s.median(func(s sample) float64 { return s.Seconds }), s.median(func(s sample) float64 { return s.CPU }),
			figure(s.cost()), s.median(func(s sample) float64 { return s.BenchCPU }))
	}
	fmt.Fprintln(t, "\nrow\twhat\tmeasured\ttarget\tverdict")
	for _, f := range all.Findings {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", f.Row, f.What, f.Measured, f.Target, f.Verdict)
	}
	return t.Flush()
}

// save writes everything as JSON, unless path is empty.
func (all *results) save(path string) error {
	if path == "" {
		return nil
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
