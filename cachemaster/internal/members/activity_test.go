package members

import (
	"errors"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/latency"
)

// TestActivity: only what was read while the master looked on is counted, and that once.
func TestActivity(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	m := NewTable(testConfig(), func() time.Time { return now }, func() *fsm.State { return &fsm.State{} }, nil)
	worker := func(epoch uint64, served int64) error {
		m.hear(&api.HeartbeatRequest{WorkerId: "w", StartEpoch: epoch, Counters: &api.Counters{BytesServed: served}})
		return nil
	}
	mount := func(id string, age time.Duration, passed int64) error {
		return m.ReportClient("host", &api.ReportClientRequest{ClientId: id, AgeMs: age.Milliseconds(), PassedBytes: passed})
	}
	step := func(what string, want int64, reports ...error) {
		t.Helper()
		steps := m.Activity(nil).GetSteps()
		if got := steps[activitySteps-1].GetBytesServed(); got != want || errors.Join(reports...) != nil {
			t.Errorf("%s: %d bytes, want %d; %v", what, got, want, reports)
		}
		now = now.Add(activityStep)
	}
	step("members that have run for long", 0, worker(1, 5000), mount("old", time.Hour, 9000))
	step("they read", 30, worker(1, 5010), mount("old", time.Hour, 9020))
	step("a report is late", 5, worker(1, 5000), worker(1, 5015))
	step("the worker restarts", 7, worker(2, 0), worker(2, 7))
	step("a new client", 100, mount("new", time.Second, 100))
	now = now.Add((activitySteps - 2) * activityStep)
	step("one round later", 0)
	step("a client comes back from another master", 0, mount("old", time.Hour, 50_000))
}

func TestHitBytes(t *testing.T) {
	for name, tc := range map[string]struct {
		counters *api.Counters
		want     int64
	}{
		"cold, with read-ahead": {&api.Counters{BytesServed: 400, UfsBytesRead: 800, UfsBytesForReads: 800, PageHits: 3, PageMisses: 1}, 0},
		"warm beside a load":    {&api.Counters{BytesServed: 400, UfsBytesRead: 9000}, 400},
	} {
		m := NewTable(testConfig(), func() time.Time { return time.Unix(1_000_000, 0) }, func() *fsm.State { return &fsm.State{} }, nil)
		m.hear(&api.HeartbeatRequest{WorkerId: "w", StartEpoch: 1})
		m.setCounters("w", &api.FiguresReply{Counters: tc.counters})
		if got := m.Activity(nil).GetSteps()[activitySteps-1].GetBytesHit(); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}

// TestHistory: a worker does the same each minute for 30 hours.
func TestHistory(t *testing.T) {
	start := time.Unix(8*60*1000, 0)
	now := start
	m := NewTable(testConfig(), func() time.Time { return now }, func() *fsm.State { return &fsm.State{} }, nil)
	var reads latency.Recorder
	const minutes = 30*60 - 1
	for n := range int64(minutes + 1) {
		now = start.Add(time.Duration(n) * time.Minute)
		reads.Observe(time.Millisecond)
		if n > minutes-60 {
			reads.Observe(time.Second)
		}
		c := &api.Counters{BytesServed: n, BytesWritten: 2 * n, EvictedBytes: 3 * n, ReadErrors: 4 * n, ReadLatency: reads.Counts()}
		m.hear(&api.HeartbeatRequest{WorkerId: "w", StartEpoch: uint64(start.UnixMilli()), Counters: c})
	}
	for period, want := range map[time.Duration]int64{0: 15, 5 * time.Minute: 5, time.Hour: 60, 24 * time.Hour: 1440, 1000 * time.Hour: 1440} {
		reply := m.Activity(&api.ActivityRequest{PeriodMs: period.Milliseconds()})
		var got [4]int64
		for _, s := range reply.GetSteps() {
			got = [4]int64{got[0] + s.GetBytesServed(), got[1] + s.GetBytesWritten(), got[2] + s.GetEvictedBytes(), got[3] + s.GetReadErrors()}
		}
		if got != [4]int64{want, 2 * want, 3 * want, 4 * want} || len(reply.GetSteps()) > activitySteps {
			t.Errorf("%v: %v in %d steps, want those of %d minutes", period, got, len(reply.GetSteps()), want)
		}
	}
	day := m.Activity(&api.ActivityRequest{PeriodMs: 24 * time.Hour.Milliseconds(), Workers: true})
	if p := day.GetReadLatency(); p.GetCount() != 1500 || p.GetP90Us() > 1500 || p.GetP99Us() < 700_000 {
		t.Errorf("of 1440 reads of 1 ms and 60 of 1 s: %v", p)
	}
	w := day.GetWorkers()[0]
	if w.GetUptimeMs() != minutes*60_000 || w.GetTotal().GetBytesServed() != minutes || w.GetRecentMs() != 60_000 || w.GetRecent().GetBytesWritten() != 2 {
		t.Errorf("the worker: %v", w)
	}
}
