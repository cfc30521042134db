package cachemaster

import (
	"time"

	"millrace/api"
)

// A master remembers what was read in so many steps of this length.
const (
	activityStep  = 5 * time.Second
	activitySteps = 180
)

// traffic is what a process has counted since its start, or the cluster within one step.
type traffic struct {
	served, fetched int64 // bytes to readers, and from under-stores
	missed          int64 // of those fetched, the bytes for readers
}

func trafficOf(c *api.Counters) traffic {
	return traffic{c.GetBytesServed(), c.GetUfsBytesRead(), c.FetchedForReads()}
}

// activity is the traffic of the last minutes. It adds up what each member has counted
// since its previous report, so that members which come, go or restart cause no jumps.
// The lock of the membership guards it.
type activity [activitySteps]struct {
	traffic

	number int64 // of the step, since 1970
}

func stepAt(t time.Time) int64 { return max(t.UnixMilli(), 0) / activityStep.Milliseconds() }

// add enters by how much a member's total exceeds what was counted of it, and raises that.
// A report that another has overtaken adds nothing.
func (a *activity) add(now time.Time, counted *traffic, total traffic) {
	n := stepAt(now)
	step := &a[n%activitySteps]
	if step.number != n {
		step.number, step.traffic = n, traffic{}
	}
	raise := func(old *int64, to int64) int64 {
		by := max(to-*old, 0)
		*old += by
		return by
	}
	step.served += raise(&counted.served, total.served)
	step.fetched += raise(&counted.fetched, total.fetched)
	step.missed += raise(&counted.missed, total.missed)
}

// countWorker enters a heartbeat, before w is updated by it. The lock is held.
func (m *membership) countWorker(w *member, r *api.HeartbeatRequest) {
	total := trafficOf(r.GetCounters())
	if w.epoch != r.GetStartEpoch() {
		w.counted = total // nobody knows when that was read
	}
	m.activity.add(m.now(), &w.counted, total)
}

// countClient enters a client's report, before it replaces the previous one, and returns
// what is counted of the client. The lock is held.
func (m *membership) countClient(r *api.ReportClientRequest) (counted traffic) {
	total := traffic{served: r.GetCounters().GetBytesServed() + r.GetPassedBytes()}
	switch before := m.clients[r.GetClientId()]; {
	case before != nil && m.now().Sub(before.heard) <= clientLately:
		counted = before.counted
	case r.GetAgeMs() == 0 || r.GetAgeMs() > clientLately.Milliseconds():
		counted = total // it has reported to another master until now
	}
	m.activity.add(m.now(), &counted, total)
	return counted
}

// recentActivity returns all steps up to the present one.
func (m *membership) recentActivity() *api.ActivityReply {
	m.mu.Lock()
	defer m.mu.Unlock()
	reply, last := &api.ActivityReply{StepMs: activityStep.Milliseconds()}, stepAt(m.now())
	for n := max(last-activitySteps+1, 0); n <= last; n++ {
		var t traffic
		if s := m.activity[n%activitySteps]; s.number == n {
			t = s.traffic
		}
		reply.Steps = append(reply.Steps, &api.ActivityStep{
			StartMs: n * reply.GetStepMs(), BytesServed: t.served, BytesHit: max(t.served-t.missed, 0),
			UfsBytesRead: t.fetched, UfsBytesForReads: &t.missed,
		})
	}
	return reply
}
