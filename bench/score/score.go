// Package score collects the samples of a benchmark, holds them against targets, and prints and
// saves both.
package score

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"

	"millrace/bench/rig"
)

// Sample is one measurement. Times are in seconds.
type Sample struct {
	Amount   float64 `json:"amount"` // MiB or operations
	Seconds  float64 `json:"seconds"`
	CPU      float64 `json:"cpu"`       // of the file system's processes
	BenchCPU float64 `json:"bench_cpu"` // of this one, with its system calls
}

// Measure times work, which returns how much it did. cpu is the CPU clock of the file system.
func Measure(cpu func() (time.Duration, error), work func() (amount float64, err error)) (Sample, error) {
	before, err := cpu()
	if err != nil {
		return Sample{}, err
	}
	own, start := rig.SelfCPU(), time.Now()
	amount, err := work()
	s := Sample{Amount: amount, Seconds: time.Since(start).Seconds(), BenchCPU: (rig.SelfCPU() - own).Seconds()}
	after, cpuErr := cpu()
	s.CPU = (after - before).Seconds()
	return s, errors.Join(err, cpuErr)
}

func rate(s Sample) float64 { return s.Amount / s.Seconds }

// Series is the samples of one side in one row.
type Series struct {
	Row     string   `json:"row"`
	Who     string   `json:"by"`
	InMiB   bool     `json:"in_mib"`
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

// Median returns the median of a figure.
func (s *Series) Median(of func(Sample) float64) float64 {
	_, median, _ := s.spread(of)
	return median
}

// Cost returns the median CPU time for a GiB or for an operation, and its unit.
func (s *Series) Cost() (float64, string) {
	each := s.Median(func(s Sample) float64 { return s.CPU / s.Amount })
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

// Results are the series and the findings of one benchmark.
type Results struct {
	Series   []*Series `json:"series"`
	Findings []finding `json:"findings"`
}

// Find returns nil if the side has no sample in the row.
func (all *Results) Find(row, who string) *Series {
	for _, s := range all.Series {
		if s.Row == row && s.Who == who {
			return s
		}
	}
	return nil
}

// Add records a sample, and tells of it on standard error.
func (all *Results) Add(row, who string, inMiB bool, one Sample) {
	fmt.Fprintf(os.Stderr, "%s, %s: %.2f s, %.0f a second\n", row, who, one.Seconds, rate(one))
	s := all.Find(row, who)
	if s == nil {
		s = &Series{Row: row, Who: who, InMiB: inMiB}
		all.Series = append(all.Series, s)
	}
	s.Samples = append(s.Samples, one)
}

// Ratio compares the median rates of two sides. The yardstick may be missing.
func (all *Results) Ratio(row, what, who, yardstick string, least float64) {
	f := finding{row, what, "-", fmt.Sprintf("at least %g x %s", least, yardstick), "not measured"}
	if other := all.Find(row, yardstick); other != nil {
		ratio := all.Find(row, who).Median(rate) / other.Median(rate)
		f.Measured, f.Verdict = fmt.Sprintf("%.2f x", ratio), verdict(ratio >= least)
	}
	all.Findings = append(all.Findings, f)
}

// AtMost holds a figure against its upper bound.
func (all *Results) AtMost(row, what string, got, most float64, unit string) {
	all.Findings = append(all.Findings, finding{row, what, figure(got, unit), fmt.Sprintf("at most %g %s", most, unit), verdict(got <= most)})
}

// Note records a figure that has no target.
func (all *Results) Note(row, what string, got float64, unit string) {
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

// Print writes the medians and the findings as tables.
func (all *Results) Print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nrow\twho\trate\trange\twall s\tCPU s\tCPU\tbench CPU s")
	for _, s := range all.Series {
		unit := "a second"
		if s.InMiB {
			unit = "MiB/s"
		}
		low, median, high := s.spread(rate)
		fmt.Fprintf(t, "%s\t%s\t%s\t%.0f to %.0f\t%.2f\t%.2f\t%s\t%.2f\n", s.Row, s.Who, figure(median, unit), low, high,
			s.Median(func(s Sample) float64 { return s.Seconds }), s.Median(func(s Sample) float64 { return s.CPU }),
			figure(s.Cost()), s.Median(func(s Sample) float64 { return s.BenchCPU }))
	}
	fmt.Fprintln(t, "\nrow\twhat\tmeasured\ttarget\tverdict")
	for _, f := range all.Findings {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", f.Row, f.What, f.Measured, f.Target, f.Verdict)
	}
	return t.Flush()
}

// Save writes everything as JSON, unless path is empty.
func (all *Results) Save(path string) error {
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
