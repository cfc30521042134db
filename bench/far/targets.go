package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// target is a bound on a figure of a build. The figure is infinite if there is nothing to
// compare with.
type target struct {
	bound  float64
	atMost bool
	unit   string // empty: that of the row's rate
	of     func(r *result, s series) float64
}

func atLeast(rate float64) target {
	return target{bound: rate, of: func(r *result, s series) float64 { return s.median(r.rate) }}
}

func timesBare(ratio float64) target { return times(ratio, bareClient, "x the bare client") }
func timesPeer(ratio float64) target { return times(ratio, theirs, "x the best peer") }

func times(ratio float64, k kind, unit string) target {
	return target{bound: ratio, unit: unit, of: func(r *result, s series) float64 { return s.median(r.rate) / r.best(k) }}
}

func cpuAtMost(perGiB float64) target {
	return target{bound: perGiB, atMost: true, unit: "CPU s/GiB", of: func(r *result, s series) float64 {
		cost, _ := r.cost(s)
		return cost
	}}
}

// memoryAtMost bounds the highest peak of all runs. In `millrace up` the worker shares its
// process with the other roles, so the figure is an upper bound on the worker's.
func memoryAtMost(mebibytes float64) target {
	return target{bound: mebibytes, atMost: true, unit: "MiB resident", of: func(_ *result, s series) float64 {
		return slices.Max(s.sorted(func(s sample) float64 { return mib(s.Peak) }))
	}}
}

// evaluate returns the cells of the table of targets.
func (t target) evaluate(r *result, s series) (measured, target, verdict string) {
	v := t.of(r, s)
	relation, met := "at least", v >= t.bound
	if t.atMost {
		relation, met = "at most", v <= t.bound
	}
	target = fmt.Sprintf("%s %g %s", relation, t.bound, cmp.Or(t.unit, r.Unit))
	switch {
	case math.IsInf(v, 0):
		return "-", target, "not measured"
	case met:
		return figure(v), target, "met"
	}
	return figure(v), target, "MISSED"
}
