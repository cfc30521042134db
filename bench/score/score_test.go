package score

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/must"
)

// run is a sample of one GiB.
func run(seconds, cpu float64, gets int64) Sample {
	return Sample{
		Amount: 1024, Seconds: seconds, MachineCPU: 2 * (cpu + 6),
		Processes: map[string]Usage{"mount": {CPU: cpu, Peak: 1 << 20}, "worker": {CPU: 1, Written: 512 << 20, Peak: gets << 20}, "s3": {CPU: 5, Written: 2 << 20, External: true}},
		Sent:      map[string]int64{"a": 1 << 30, "b": 3 << 30},
		Bucket:    map[string]int64{Gets: gets, Fetched: 1 << 30},
	}
}

func add(r *Results, k Key, kind Kind, samples ...Sample) {
	for _, s := range samples {
		r.Add(Series{Key: k, Kind: kind, Unit: MiB, Samples: []Sample{s}})
	}
}

func verdicts(r Results, target Target) (all []string) {
	r.Judge("cat", target)
	for _, f := range r.Findings {
		all = append(all, f.Measured+": "+f.Verdict)
	}
	return all
}

func TestTimesAreJudgedByMediansAndCountsByTheWorstRun(t *testing.T) {
	var r Results
	add(&r, Key{Row: "cat", System: "up"}, Ours, run(40, 0, 1024), run(4, 1, 1025), run(3, 8, 1024))
	add(&r, Key{Row: "cat", System: "bare"}, Baseline, run(1, 0, 0), run(3, 0, 0))
	add(&r, Key{Row: "cat", System: "slow"}, Peer, run(16, 0, 0))
	add(&r, Key{Row: "cat", System: "fast"}, Peer, run(8, 0, 0))
	add(&r, Key{Row: "cat", Phase: "warm", System: "up"}, Ours, run(1, 0, 0))
	add(&r, Key{Row: "tar", System: "up"}, Ours, run(12, 0, 0))
	for i, c := range []struct {
		target Target
		want   string
	}{
		{Rate().AtLeast(256), "256 MiB/s: met"},
		{Rate().Beside("bare").AtLeast(0.8), "0.375 x: MISSED"},
		{Rate().Beside(FastestPeer).AtLeast(1.5), "2 x: met"},
		{Rate().Beside("bare").Beside("slow").AtLeast(1), "4 x: met"},
		{Rate().BesidePhase("warm").AtLeast(1), "0.25 x: MISSED"},
		{Rate().BesideKey(Key{Row: "tar"}).AtLeast(1), "3 x: met"},
		{Rate().Beside("absent").AtMost(1), "-: not measured"},
		{Rate().On("absent").AtMost(1), "-: not measured"},
		{Seconds().In("warm").AtMost(1), "1 s: met"},
		{CPU().AtMost(2.5), "2 s/GiB: met"},
		{MachineCPU().AtMost(2.5), "14 s/GiB: MISSED"},
		{ProcessCPU("worker").AtMost(1), "1 s/GiB: met"},
		{ProcessCPU("absent").AtMost(1), "-: not measured"},
		{Memory().AtMost(1025), "1026 MiB: MISSED"},
		{Requests(Gets).AtMost(1), "1.00098 each: MISSED"},
		{BytesWritten(1 << 30).AtMost(0.02), "0.5 x the data: MISSED"},
		{BytesSent(1 << 30).AtMost(3), "3 x the data: met"},
	} {
		if got := verdicts(r, c.target); !slices.Equal(got, []string{c.want}) {
			t.Errorf("target %d: %q, want %q", i, got, c.want)
		}
	}
}

func TestTrafficThatNobodyCountedMeetsNoTarget(t *testing.T) {
	var r Results
	add(&r, Key{Row: "cat", System: "up"}, Ours, Sample{Amount: 1, Seconds: 1})
	for _, target := range []Target{BytesSent(1), BytesFetched(1)} {
		if got := verdicts(r, target.AtMost(1)); got[0] != "-: not measured" {
			t.Errorf("%s: %q", target.what, got)
		}
	}
}

func TestTheMachineUsesNoLessThanItsProcesses(t *testing.T) {
	var r Results
	short := run(1, 1, 0)
	short.MachineCPU = 0
	add(&r, Key{Row: "cat", System: "up"}, Ours, short)
	if got := verdicts(r, MachineCPU().AtMost(1)); got[0] != "7 s/GiB: MISSED" {
		t.Error(got)
	}
}

func TestEachBuildIsComparedWithItself(t *testing.T) {
	var r Results
	for i, build := range []string{"old", "new"} {
		add(&r, Key{Row: "cat", System: "one", Build: build}, Ours, run(float64(4-3*i), 0, 0))
		add(&r, Key{Row: "cat", System: "four", Build: build}, Ours, run(2, 0, 0))
	}
	if got := verdicts(r, Rate().On("four").Beside("one").AtLeast(1)); !slices.Equal(got, []string{"2 x: met", "0.5 x: MISSED"}) {
		t.Error(got)
	}
}

func TestCountersGrowButPeaksStay(t *testing.T) {
	got := run(0, 3, 7).Since(run(0, 1, 2).Counters)
	if got.MachineCPU != 4 || got.Processes["mount"].CPU != 2 || got.Processes["worker"] != (Usage{Peak: 7 << 20}) || got.Bucket[Gets] != 5 || got.Sent["b"] != 0 {
		t.Errorf("%+v", got)
	}
}

func TestPrint(t *testing.T) {
	r := Results{Omitted: []string{"geesefs"}}
	add(&r, Key{Row: "cat", System: "up"}, Ours, run(2, 1, 9), run(4, 2, 9), run(8, 3, 9))
	add(&r, Key{Row: "cat", Phase: "state", System: "up"}, Ours, Sample{Amount: 1.234})
	r.Judge("cat", CPU().AtMost(2))
	var got strings.Builder
	must.OK(t, r.Print(&got))
	const want = `
work  system  rate       range       wall s  CPU      machine's CPU  GET  HEAD  LIST  PUT  other  MiB: fetched  sent  written  memory
cat   up      256 MiB/s  128 to 512  4       3 s/GiB  16 s/GiB       9    -     -     -    -      1024          4096  512      10

work  system  what          by process or host
cat   up      CPU, s/GiB    mount 2, s3 5, worker 1, the rest 8
cat   up      written, MiB  s3 2, worker 512
cat   up      sent, MiB     a 1024, b 3072

work        system  median    range
cat: state  up      1.23 MiB  1.23 to 1.23

work  system  what  measured  target     verdict
cat   up      CPU   3 s/GiB   at most 2  MISSED
Not measured: geesefs
`
	if d := cmp.Diff(want, got.String()); d != "" {
		t.Error(d)
	}
}
