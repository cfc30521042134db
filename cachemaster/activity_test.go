package cachemaster

import (
	"errors"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
)

// TestActivity: only what was read while the master looked on is counted, and that once.
func TestActivity(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	m := newMembership(testConfig(), func() time.Time { return now }, func() *fsm.State { return &fsm.State{} }, nil)
	worker := func(epoch uint64, served int64) error {
		return m.hear(&api.HeartbeatRequest{WorkerId: "w", StartEpoch: epoch, Counters: &api.Counters{BytesServed: served}})
	}
	mount := func(id string, age time.Duration, passed int64) error {
		return m.reportClient("host", &api.ReportClientRequest{ClientId: id, AgeMs: age.Milliseconds(), PassedBytes: passed})
	}
	step := func(what string, want int64, reports ...error) {
		t.Helper()
		steps := m.recentActivity().GetSteps()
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
		"cold, with read-ahead": {&api.Counters{BytesServed: 400, UfsBytesRead: 800, UfsBytesForReads: new(int64(800)), PageHits: 3, PageMisses: 1}, 0},
		"warm beside a load":    {&api.Counters{BytesServed: 400, UfsBytesRead: 9000, UfsBytesForReads: new(int64)}, 400},
		"an older worker":       {&api.Counters{BytesServed: 400, UfsBytesRead: 100, PageHits: 4}, 300},
	} {
		m := newMembership(testConfig(), func() time.Time { return time.Unix(1_000_000, 0) }, func() *fsm.State { return &fsm.State{} }, nil)
		if err := m.hear(&api.HeartbeatRequest{WorkerId: "w", StartEpoch: 1}); err != nil {
			t.Fatal(err)
		}
		m.setFigures("w", &api.FiguresReply{Counters: tc.counters})
		if got := m.recentActivity().GetSteps()[activitySteps-1].GetBytesHit(); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}
