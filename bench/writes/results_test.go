package main

import (
	"slices"
	"testing"

	"millrace/bench/rig"
)

func TestTargetsAreJudgedByMediansAndTheWorstCount(t *testing.T) {
	var all results
	d := rig.Small(1024, 1<<20)
	for i, seconds := range []float64{1, 100, 10} {
		all.add(writing, ours, d, sample{seconds, seconds / 4, map[string]int64{"PutObject": 1024 + int64(i%2)}})
	}
	all.add(writing, bareClient, d, sample{Seconds: 7})
	all.add(writing, "geesefs", d, sample{Seconds: 9})
	all.add(reading, ours, d, sample{Seconds: 10})
	all.add(reading, localDisk, d, sample{Seconds: 7})
	want := []verdict{
		{"write small", "at least 0.6 x S3 client", "0.70 x", true},
		{"write small", "at least 1.0 x geesefs", "0.90 x", false},
		{"write small", "one PUT each", "1025 for 1024 files", false},
		{"write small", "at most 2.0 CPU s/GiB", "2.50", false},
		{"first read small", "at least 0.8 x local disk", "0.70 x", false},
		{"first read small", "no GET", "0 GETs", true},
	}
	if got := append(all.judge(all.rows[0]), all.judge(all.rows[3])...); !slices.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}
