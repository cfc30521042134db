package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"millrace/test/relay"
)

// sample is one measurement. Times are in seconds.
type sample struct {
	Seconds   float64       `json:"seconds"`
	CPU       float64       `json:"cpu"`       // of the file system's processes
	BenchCPU  float64       `json:"bench_cpu"` // of this one: relay, readers, bare client
	ServerCPU float64       `json:"server_cpu"`
	Peak      int64         `json:"peak_rss_bytes"` // of the file system's processes
	Traffic   relay.Traffic `json:"traffic"`
}

// series is the samples of one side in one row.
type series struct {
	Name    string   `json:"name"`
	Kind    kind     `json:"kind"`
	Samples []sample `json:"samples"`
	Failure string   `json:"failure,omitempty"`
}

// median needs at least one sample.
func (s series) median(of func(sample) float64) float64 {
	v := s.sorted(of)
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

func (s series) sorted(of func(sample) float64) (v []float64) {
	for _, one := range s.Samples {
		v = append(v, of(one))
	}
	slices.Sort(v)
	return v
}

// result is all measurements of one row.
type result struct {
	Name   string   `json:"name"`
	Server string   `json:"server"`
	Amount float64  `json:"amount"` // of one turn, such that a second's is in Unit
	Unit   string   `json:"unit"`
	Sides  []series `json:"sides"`
	row    row
}

func newResult(r row, sides []side) *result {
	res := &result{Name: r.name, Server: "versitygw", Amount: mib(r.set.Bytes()), Unit: "MiB/s", row: r}
	if r.minio {
		res.Server = "MinIO"
	}
	if r.perSecond > 0 {
		res.Amount, res.Unit = float64(r.perSecond), "a second"
	}
	for _, s := range sides {
		res.Sides = append(res.Sides, series{Name: s.Name, Kind: s.kind})
	}
	return res
}

func mib(n int64) float64 { return float64(n) / (1 << 20) }

func (r *result) rate(s sample) float64 { return r.Amount / s.Seconds }

// cost returns a side's median CPU time for each GiB, or for each file, and its unit.
func (r *result) cost(s series) (float64, string) {
	cpu := s.median(func(s sample) float64 { return s.CPU }) / r.Amount
	if r.row.perSecond > 0 {
		return cpu * 1e6, "us each"
	}
	return cpu * 1024, "s/GiB"
}

// best returns the highest median rate among the sides of a kind, or 0 if none has one.
func (r *result) best(k kind) (rate float64) {
	for _, s := range r.Sides {
		if s.Kind == k && len(s.Samples) > 0 {
			rate = max(rate, s.median(r.rate))
		}
	}
	return rate
}

func printResults(to io.Writer, all []*result) error {
	fmt.Fprintf(to, "\nFar: %v before each answer, %d MiB/s for each connection; medians.\n", relay.Latency, relay.Rate>>20)
	fmt.Fprintln(to, "CPU and peak memory are those of all of a file system; bench is the relay, the readers and the bare client.")
	t := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nrow\twho\trate\trange\twall s\tCPU s\tCPU\tbench s\tserver s\tGET\tLIST\tother\tnew conns\tfetched MiB\tsent MiB\tused MiB\tpeak MiB")
	for _, r := range all {
		for _, s := range r.Sides {
			if len(s.Samples) > 0 {
				r.printSeries(t, s)
			}
		}
	}
	fmt.Fprintln(t, "\nrow\twho\tmeasured\ttarget\tverdict\twork")
	for _, r := range all {
		r.printTargets(t)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, r := range all {
		for _, s := range r.Sides {
			if s.Failure != "" {
				fmt.Fprintf(to, "FAILED: %s, %s: %s\n", r.Name, s.Name, s.Failure)
			}
		}
	}
	return nil
}

func (r *result) printSeries(to io.Writer, s series) {
	cell := func(format string, of func(sample) float64) string { return fmt.Sprintf(format, s.median(of)) }
	cpu, cost, used, peak := "-", "-", "-", "-"
	if s.Kind != bareClient {
		n, unit := r.cost(s)
		cost = figure(n) + " " + unit
		cpu = cell("%.2f", func(s sample) float64 { return s.CPU })
		peak = cell("%.0f", func(s sample) float64 { return mib(s.Peak) })
	}
	if !r.row.noData {
		used = fmt.Sprintf("%.1f", mib(r.row.set.Bytes()))
	}
	rates := s.sorted(r.rate)
	fmt.Fprintln(to, strings.Join([]string{
		r.Name, s.Name, figure(s.median(r.rate)) + " " + r.Unit, figure(rates[0]) + " to " + figure(rates[len(rates)-1]),
		cell("%.2f", func(s sample) float64 { return s.Seconds }), cpu, cost,
		cell("%.2f", func(s sample) float64 { return s.BenchCPU }),
		cell("%.2f", func(s sample) float64 { return s.ServerCPU }),
		cell("%.0f", func(s sample) float64 { return float64(s.Traffic.Gets) }),
		cell("%.0f", func(s sample) float64 { return float64(s.Traffic.Lists) }),
		cell("%.0f", func(s sample) float64 { return float64(s.Traffic.Others) }),
		cell("%.0f", func(s sample) float64 { return float64(s.Traffic.Connections) }),
		cell("%.1f", func(s sample) float64 { return mib(s.Traffic.Fetched) }),
		cell("%.1f", func(s sample) float64 { return mib(s.Traffic.Sent) }),
		used, peak,
	}, "\t"))
}

func (r *result) printTargets(to io.Writer) {
	for _, s := range r.Sides {
		if s.Kind != ours {
			continue
		}
		for _, t := range r.row.targets {
			measured, target, verdict := t.evaluate(r, s)
			fmt.Fprintf(to, "%s\t%s\t%s\t%s\t%s\t%s (%d x %d KiB on %s)\n", r.Name, s.Name, measured, target, verdict,
				r.row.title, len(r.row.set.Objects), r.row.set.Objects[0].Size>>10, r.Server)
		}
	}
}

// figure prints three digits, or all that a larger number has.
func figure(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// save writes all samples as JSON, unless path is empty.
func save(path string, all []*result) error {
	if path == "" {
		return nil
	}
	text, err := json.MarshalIndent(all, "", " ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
