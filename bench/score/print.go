package score

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
)

// Print writes the medians, their parts by process and host, the plain figures and the findings.
func (r *Results) Print(w io.Writer) error {
	var totals, parts, figures, findings [][]string
	for _, s := range r.Series {
		if s.Samples[0].Seconds == 0 {
			figures = append(figures, s.cells(Sample.amount, s.Unit))
		} else {
			totals, parts = append(totals, s.totals()), append(parts, s.parts()...)
		}
	}
	for _, f := range r.Findings {
		findings = append(findings, []string{f.Work(), f.Who(), f.What, f.Measured, f.Target, f.Verdict})
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	printTable(t, "rate\trange\twall s\tCPU\tmachine's CPU\tGET\tHEAD\tLIST\tPUT\tother\tMiB: fetched\tsent\twritten\tmemory", totals)
	printTable(t, "what\tby process or host", parts)
	printTable(t, "median\trange", figures)
	printTable(t, "what\tmeasured\ttarget\tverdict", findings)
	for _, why := range r.Omitted {
		fmt.Fprintln(t, "Not measured:", why)
	}
	return t.Flush()
}

func printTable(w io.Writer, header string, lines [][]string) {
	if len(lines) > 0 {
		fmt.Fprintln(w, "\nwork\tsystem\t"+header)
	}
	for _, cells := range lines {
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
}

// cells returns the name of the series, and the median and the range of a figure.
func (s *Series) cells(of func(Sample) float64, unit string) []string {
	low, median, high := s.spread(of)
	return []string{s.Work(), s.Who(), figure(median) + " " + unit, figure(low) + " to " + figure(high)}
}

func (s *Series) totals() []string {
	whole := func(of func(Sample) float64) string {
		if n := s.median(of); n > 0.5 {
			return fmt.Sprintf("%.0f", n)
		}
		return "-"
	}
	cost := func(of func(Sample) float64) string {
		if cost, unit := s.cost(of); cost > 0 {
			return figure(cost) + " " + unit
		}
		return "-"
	}
	cells := append(s.cells(Sample.rate, s.Unit+"/s"), figure(s.median(Sample.seconds)), cost(Sample.cpu), cost(Sample.machineCPU))
	for _, counter := range []string{Gets, Heads, Lists, Puts, Others} {
		cells = append(cells, whole(func(s Sample) float64 { return float64(s.Bucket[counter]) }))
	}
	fetched := func(s Sample) float64 { return mib(s.Bucket[Fetched]) }
	return append(cells, whole(fetched), whole(Sample.sent), whole(Sample.written), whole(Sample.peak))
}

// parts returns the lines that say who used the CPU, wrote and sent. Less than a hundredth of the
// CPU time, or than a MiB, is left out.
func (s *Series) parts() (lines [][]string) {
	list := func(what string, names []string, least float64, of func(name string) float64) {
		var parts []string
		for _, name := range names {
			if v := of(name); v > least {
				parts = append(parts, name+" "+figure(v))
			}
		}
		if parts != nil {
			lines = append(lines, []string{s.Work(), s.Who(), what, strings.Join(parts, ", ")})
		}
	}
	processes := slices.Sorted(maps.Keys(s.Samples[0].Processes))
	const rest = "the rest"
	total, unit := s.cost(Sample.machineCPU)
	list("CPU, "+unit, append(processes, rest), total/100, func(name string) float64 {
		cost, _ := s.cost(func(s Sample) float64 {
			if name == rest {
				return s.machineCPU() - s.processesCPU()
			}
			return s.Processes[name].CPU
		})
		return cost
	})
	list("written, MiB", processes, 1, func(name string) float64 {
		return s.median(func(s Sample) float64 { return mib(s.Processes[name].Written) })
	})
	list("sent, MiB", slices.Sorted(maps.Keys(s.Samples[0].Sent)), 1, func(name string) float64 {
		return s.median(func(s Sample) float64 { return mib(s.Sent[name]) })
	})
	return lines
}

// figure prints three digits, or all that a larger number has.
func figure(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}
