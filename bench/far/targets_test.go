package main

import (
	"testing"

	"millrace/bench/rig"
)

func TestTargets(t *testing.T) {
	r := newResult(row{set: rig.Big(1, 1<<30)}, []side{{kind: bareClient}, {kind: ours}, {kind: theirs}})
	r.Sides[0].Samples = []sample{{Seconds: 2}}
	r.Sides[1].Samples = []sample{{Seconds: 40, CPU: 1}, {Seconds: 4, CPU: 2, Peak: 2 << 30}, {Seconds: 3, CPU: 9}}
	for _, c := range []struct {
		target            target
		measured, verdict string
	}{
		{atLeast(256), "256", "met"},
		{timesBare(0.8), "0.5", "MISSED"},
		{timesPeer(1.5), "-", "not measured"},
		{cpuAtMost(2.5), "2", "met"},
		{memoryAtMost(1024), "2048", "MISSED"},
	} {
		if measured, target, verdict := c.target.evaluate(r, r.Sides[1]); measured != c.measured || verdict != c.verdict {
			t.Errorf("%s: %s, %s; want %s, %s", target, measured, verdict, c.measured, c.verdict)
		}
	}
}
