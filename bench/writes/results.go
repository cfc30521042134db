package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"millrace/bench/rig"
)

// The phases, and who is measured beside the peers.
const (
	writing, reading            = "write", "first read"
	ours, bareClient, localDisk = "millrace", "S3 client", "local disk"
)

// The targets: shares of the yardstick's speed, and CPU seconds for a GiB that is written.
const (
	leastShare, leastShareOfPUTs = 0.8, 0.6
	mostCPU                      = 2.0
)

// sample is one measurement.
type sample struct {
	Seconds  float64          `json:"seconds"`
	CPU      float64          `json:"cpu_seconds"`
	Requests map[string]int64 `json:"requests"`
}

// row is all samples of one phase, data set and side.
type row struct {
	Phase   string   `json:"phase"`
	Set     string   `json:"set"`
	Who     string   `json:"by"`
	Files   int64    `json:"files"`
	Bytes   int64    `json:"bytes"`
	Samples []sample `json:"runs"`
}

func (r *row) work() string { return r.Phase + " " + r.Set }

// spread returns the lowest, the median and the highest of a figure.
func (r *row) spread(of func(sample) float64) (low, median, high float64) {
	all := make([]float64, 0, len(r.Samples))
	for _, s := range r.Samples {
		all = append(all, of(s))
	}
	slices.Sort(all)
	n := len(all)
	return all[0], (all[(n-1)/2] + all[n/2]) / 2, all[n-1]
}

// rate is in files a second for small files, and else in MiB/s.
func (r *row) rate(s sample) float64 {
	if r.Set == "small" {
		return float64(r.Files) / s.Seconds
	}
	return float64(r.Bytes) / (1 << 20) / s.Seconds
}

// cpu returns the median in seconds a GiB.
func (r *row) cpu() float64 {
	_, median, _ := r.spread(func(s sample) float64 { return s.CPU })
	return median / float64(r.Bytes) * (1 << 30)
}

// requests returns the most of each kind that any run made.
func (r *row) requests() map[string]int64 {
	most := map[string]int64{}
	for _, s := range r.Samples {
		for kind, n := range s.Requests {
			most[kind] = max(most[kind], n)
		}
	}
	return most
}

// results are the rows, those of one work together.
type results struct{ rows []*row }

func (all *results) add(phase, who string, d rig.Dataset, s sample) {
	for _, r := range all.rows {
		if r.Phase == phase && r.Set == d.Name && r.Who == who {
			r.Samples = append(r.Samples, s)
			return
		}
	}
	all.rows = append(all.rows, &row{phase, d.Name, who, int64(len(d.Objects)), d.Bytes(), []sample{s}})
	slices.SortStableFunc(all.rows, func(a, b *row) int { return cmp.Or(cmp.Compare(b.Phase, a.Phase), cmp.Compare(a.Set, b.Set)) })
}

// verdict is a target, and how it went.
type verdict struct {
	work, target, got string
	met               bool
}

// judge holds a row of Millrace against its targets.
func (all *results) judge(r *row) (list []verdict) {
	_, rate, _ := r.spread(r.rate)
	for _, other := range all.rows {
		if other == r || other.work() != r.work() {
			continue
		}
		least := 1.0
		switch {
		case other.Who == bareClient && r.Set == "small":
			least = leastShareOfPUTs
		case other.Who == bareClient || other.Who == localDisk:
			least = leastShare
		}
		_, theirs, _ := other.spread(other.rate)
		list = append(list, verdict{r.work(), fmt.Sprintf("at least %.1f x %s", least, other.Who), fmt.Sprintf("%.2f x", rate/theirs), rate >= least*theirs})
	}
	if r.Phase == reading {
		gets := r.requests()["GetObject"]
		return append(list, verdict{r.work(), "no GET", fmt.Sprintf("%d GETs", gets), gets == 0})
	}
	if r.Set == "small" {
		puts := r.requests()["PutObject"]
		list = append(list, verdict{r.work(), "one PUT each", fmt.Sprintf("%d for %d files", puts, r.Files), puts == r.Files})
	}
	return append(list, verdict{r.work(), fmt.Sprintf("at most %.1f CPU s/GiB", mostCPU), fmt.Sprintf("%.2f", r.cpu()), r.cpu() <= mostCPU})
}

func (all *results) print(w io.Writer) {
	fmt.Fprint(w, "Rates are MiB/s for the large file, and files a second for the small ones.\nMedians, with the lowest and the highest in parentheses; requests are the most of any run.\n\n")
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "work\tby\trate\t\tCPU s/GiB\trequests")
	var verdicts []verdict
	for _, r := range all.rows {
		requests := r.requests()
		kinds := slices.Sorted(maps.Keys(requests))
		for i, kind := range kinds {
			kinds[i] = fmt.Sprint(requests[kind], " ", kind)
		}
		low, median, high := r.spread(r.rate)
		fmt.Fprintf(t, "%s\t%s\t%.0f\t(%.0f to %.0f)\t%.2f\t%s\n", r.work(), r.Who, median, low, high, r.cpu(), strings.Join(kinds, ", "))
		if r.Who == ours {
			verdicts = append(verdicts, all.judge(r)...)
		}
	}
	fmt.Fprintln(t, "\nwork\ttarget\tmeasured\t")
	for _, v := range verdicts {
		word := "MISSED"
		if v.met {
			word = "met"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", v.work, v.target, v.got, word)
	}
	_ = t.Flush()
}

// save writes all samples to path, unless that is empty.
func (all *results) save(path string) error {
	if path == "" {
		return nil
	}
	b, err := json.MarshalIndent(all.rows, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}
