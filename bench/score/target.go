package score

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// Target bounds a figure of a row, or its ratio to the same figure of another series:
//
//	Rate().In("second epoch").On("four-hosts").Beside("local-disk").AtLeast(0.8)
//
// Without On, it holds for every system of the kind Ours.
type Target struct {
	what   string
	figure func(*Series) (value float64, unit string)
	of     Key
	beside []Key // an empty field is that of the judged series
	bound  float64
	atMost bool
}

// Rate is the median amount of work in a second.
func Rate() Target {
	return Target{what: "rate", figure: func(s *Series) (float64, string) { return s.median(Sample.rate), s.Unit + "/s" }}
}

// CPU is the median CPU time of the system's processes: seconds for a GiB, or microseconds for an operation.
func CPU() Target { return costTarget("CPU", Sample.cpu) }

// MachineCPU is CPU for the whole machine: also the readers, kernel threads and interrupts.
func MachineCPU() Target { return costTarget("CPU of the machine", Sample.machineCPU) }

// ProcessCPU is CPU for one process.
func ProcessCPU(name string) Target {
	return costTarget("CPU of "+name, func(s Sample) float64 { return counted(s.Processes[name].CPU) })
}

func costTarget(what string, cpu func(Sample) float64) Target {
	return Target{what: what, figure: func(s *Series) (float64, string) { return s.cost(cpu) }}
}

// Seconds is the median wall time.
func Seconds() Target {
	return Target{what: "wall time", figure: func(s *Series) (float64, string) { return s.median(Sample.seconds), "s" }}
}

// Highest is the highest value of a plain figure.
func Highest() Target {
	return Target{what: "highest", figure: func(s *Series) (float64, string) { return s.highest(Sample.amount), s.Unit }}
}

// Median is the median of a plain figure.
func Median() Target {
	return Target{what: "median", figure: func(s *Series) (float64, string) { return s.median(Sample.amount), s.Unit }}
}

// Worst is the highest value that a function has for any run. Counts are judged so, and not by
// their median, since a busy machine should not change them.
func Worst(what, unit string, of func(Sample) float64) Target {
	return Target{what: what, figure: func(s *Series) (float64, string) { return s.highest(of), unit }}
}

// Memory is the sum of the peaks of the system's processes, in MiB.
func Memory() Target { return Worst("peak memory", MiB, Sample.peak) }

// Requests is a counter of the bucket, for each unit of work.
func Requests(counter string) Target {
	return Worst(counter+" requests", "each", func(s Sample) float64 { return float64(s.Bucket[counter]) / s.Amount })
}

// BytesFetched is what the bucket sent, as a multiple of size.
func BytesFetched(size int64) Target {
	return Worst("fetched", "x the data", func(s Sample) float64 { return counted(float64(s.Bucket[Fetched])) / float64(size) })
}

// BytesWritten is what the system wrote to disks, as a multiple of size.
func BytesWritten(size int64) Target {
	return Worst("written", "x the data", func(s Sample) float64 { return s.written() / mib(size) })
}

// BytesSent is what the busiest host sent, as a multiple of size.
func BytesSent(size int64) Target {
	return Worst("sent by the busiest host", "x the data", func(s Sample) float64 {
		return counted(float64(slices.Max(slices.AppendSeq([]int64{0}, maps.Values(s.Sent))))) / float64(size)
	})
}

// counted is for a figure that is 0 only where nothing counts it, as bytes sent are without hosts.
func counted(v float64) float64 { return cmp.Or(v, math.NaN()) }

// In selects a phase of the row.
func (t Target) In(phase string) Target { t.of.Phase = phase; return t }

// On selects one system.
func (t Target) On(system string) Target { t.of.System = system; return t }

// FastestPeer stands for a system in Beside.
const FastestPeer = "the fastest peer"

// Beside divides the figure by that of another system at the same work. Of several baselines, the
// lowest figure counts.
func (t Target) Beside(system string) Target { return t.BesideKey(Key{System: system}) }

// BesidePhase divides it by that of the same system in another phase.
func (t Target) BesidePhase(phase string) Target { return t.BesideKey(Key{Phase: phase}) }

// BesideKey divides it by that of the series that differs in the fields that are set.
func (t Target) BesideKey(k Key) Target { t.beside = append(slices.Clip(t.beside), k); return t }

// AtLeast sets a lower bound.
func (t Target) AtLeast(bound float64) Target { t.bound = bound; return t }

// AtMost sets an upper bound.
func (t Target) AtMost(bound float64) Target { t.bound, t.atMost = bound, true; return t }

// The verdicts.
const (
	Met         = "met"
	Missed      = "MISSED"
	NotMeasured = "not measured"
)

// Finding is how one series did at a target.
type Finding struct {
	Key

	What     string `json:"what"`
	Measured string `json:"measured"`
	Target   string `json:"target"`
	Verdict  string `json:"verdict"`
}

// Judge adds the findings of a row's target.
func (r *Results) Judge(row string, t Target) {
	t.of.Row = row
	before := len(r.Findings)
	for _, s := range r.Series {
		if s.Kind == Ours && s.Work() == t.of.Work() && s.System == cmp.Or(t.of.System, s.System) {
			r.Findings = append(r.Findings, r.judge(s, t))
		}
	}
	if len(r.Findings) == before {
		r.Findings = append(r.Findings, t.unmeasured(t.of))
	}
}

func (t Target) unmeasured(k Key) Finding {
	f := Finding{Key: k, What: t.what, Measured: "-", Target: fmt.Sprint("at least ", t.bound), Verdict: NotMeasured}
	if t.atMost {
		f.Target = fmt.Sprint("at most ", t.bound)
	}
	var baselines []string
	for _, b := range t.beside {
		baselines = append(baselines, join(" on ", b.Work(), b.System))
	}
	f.What = join(" beside ", f.What, strings.Join(baselines, " or "))
	return f
}

func (r *Results) judge(s *Series, t Target) Finding {
	f := t.unmeasured(s.Key)
	value, unit := t.figure(s)
	var divisors []float64
	for _, k := range t.beside {
		other := r.baseline(Key{cmp.Or(k.Row, s.Row), cmp.Or(k.Phase, s.Phase), cmp.Or(k.System, s.System), s.Build})
		if other == nil {
			return f
		}
		divisor, _ := t.figure(other)
		divisors = append(divisors, divisor)
	}
	if divisors != nil {
		value, unit = value/slices.Min(divisors), "x"
	}
	if math.IsNaN(value) {
		return f
	}
	f.Measured, f.Verdict = join(" ", figure(value), unit), Missed
	if t.atMost && value <= t.bound || !t.atMost && value >= t.bound {
		f.Verdict = Met
	} else if figure(value) == figure(t.bound) {
		f.Measured = fmt.Sprintf("%.6g %s", value, unit)
	}
	return f
}

// baseline returns nil if there is no such series, of that build or of none.
func (r *Results) baseline(k Key) (found *Series) {
	for _, s := range r.Series {
		named := s.System == k.System && cmp.Or(s.Build, k.Build) == k.Build || k.System == FastestPeer && s.Kind == Peer
		if named && s.Work() == k.Work() && (found == nil || s.median(Sample.rate) > found.median(Sample.rate)) {
			found = s
		}
	}
	return found
}
