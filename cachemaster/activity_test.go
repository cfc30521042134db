package cachemaster

import (
	"errors"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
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
	const page = block.PageSize
	for name, tc := range map[string]struct {
		traffic
		want int64
	}{
		"cold":                   {traffic{served: 4 * page, fetched: 8 * page, misses: 4}, 0},
		"cold small files":       {traffic{served: 5000, fetched: 5000, misses: 5}, 0},
		"warm beside a load":     {traffic{served: 5000, fetched: 100 * page}, 5000},
		"passthrough and a miss": {traffic{served: 10 * page, fetched: page, misses: 1}, 9 * page},
		"short reads and a miss": {traffic{served: 1000, fetched: page, hits: 9, misses: 1}, 900},
	} {
		if got := tc.hitBytes(); got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}
