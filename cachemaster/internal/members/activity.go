package members

import (
	"cmp"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/convert"
)

// A master remembers 15 minutes in short steps and 24 hours in long ones, in 1.4 MB at most.
const (
	activityStep  = 5 * time.Second
	activitySteps = 180 // also the most that one answer has
	historyStep   = time.Minute
	historySteps  = 24 * 60

	// rateWindow is the least time over which the rates of a worker are taken.
	rateWindow = 15 * time.Second
)

// series is a ring of the traffic in consecutive steps of one length.
type series struct {
	step  time.Duration
	slots []*seriesSlot // nil: nothing was entered yet
}

type seriesSlot struct {
	traffic

	number int64 // of the step, since 1970
}

func (s *series) numberAt(t time.Time) int64 { return max(t.UnixMilli(), 0) / s.step.Milliseconds() }

func (s *series) add(now time.Time, more *traffic) {
	n := s.numberAt(now)
	slot := &s.slots[n%int64(len(s.slots))]
	if *slot == nil || (*slot).number != n {
		*slot = &seriesSlot{number: n}
	}
	(*slot).add(more)
}

// last describes a period that ends now. It joins steps so that there are at most
// activitySteps, on boundaries that stay the same from one call to the next.
func (s *series) last(now time.Time, period time.Duration) *api.ActivityReply {
	steps := min(max(int64(period/s.step), 1), int64(len(s.slots)))
	joined := (steps + activitySteps - 1) / activitySteps
	reply, end := &api.ActivityReply{StepMs: joined * s.step.Milliseconds()}, s.numberAt(now)/joined
	var whole traffic
	for group := max(end-steps/joined+1, 0); group <= end; group++ {
		var sum traffic
		for n := group * joined; n < (group+1)*joined; n++ {
			if slot := s.slots[n%int64(len(s.slots))]; slot != nil && slot.number == n {
				sum.add(&slot.traffic)
			}
		}
		whole.add(&sum)
		reply.Steps = append(reply.Steps, sum.proto(group*reply.GetStepMs()))
	}
	reply.ReadLatency, reply.UfsLatency = percentilesOf(&whole.reads), percentilesOf(&whole.ufsReads)
	return reply
}

// activity is the traffic of the last day. It adds up what each member has counted
// since its previous report, so that members which come, go or restart cause no jumps.
// The lock of the Table guards it.
type activity struct {
	recent, history series
	started, led    time.Time // when this master started, and last became the leader
}

func newActivity(now time.Time) activity {
	return activity{
		recent:  series{activityStep, make([]*seriesSlot, activitySteps)},
		history: series{historyStep, make([]*seriesSlot, historySteps)},
		started: now,
	}
}

// add enters by how much a member's total exceeds what was counted of it, and raises that.
// A report that another has overtaken adds nothing.
func (a *activity) add(now time.Time, counted, total *traffic) {
	if more := total.beyond(counted); more != (traffic{}) {
		counted.add(&more)
		a.recent.add(now, &more)
		a.history.add(now, &more)
	}
}

// trafficMark is what was counted of a worker at one time.
type trafficMark struct {
	at      time.Time
	counted traffic
}

// countWorker enters a heartbeat, before w is updated by it. The lock is held.
func (m *Table) countWorker(w *member, r *api.HeartbeatRequest) {
	now, total := m.now(), trafficOf(r.GetCounters())
	if w.epoch != r.GetStartEpoch() {
		w.counted = *total // nobody knows when that was read
		w.marks = [2]trafficMark{{now, *total}, {now, *total}}
	}
	m.activity.add(now, &w.counted, total)
	if now.Sub(w.marks[1].at) >= rateWindow {
		w.marks = [2]trafficMark{w.marks[1], {now, w.counted}}
	}
}

// countClient enters a client's report, before it replaces the previous one, and returns
// how many served bytes are counted of the client. The lock is held.
func (m *Table) countClient(r *api.ReportClientRequest) int64 {
	var counted, total traffic
	total.sums[sumServed] = r.GetCounters().GetBytesServed() + r.GetPassedBytes()
	switch before := m.clients[r.GetClientId()]; {
	case before != nil && m.now().Sub(before.Heard) <= clientTimeout:
		counted.sums[sumServed] = before.counted
	case r.GetAgeMs() == 0 || r.GetAgeMs() > clientTimeout.Milliseconds():
		counted = total // it has reported to another master until now
	}
	m.activity.add(m.now(), &counted, &total)
	return counted.sums[sumServed]
}

// BeganToLead notes from when on clients report to this master.
func (m *Table) BeganToLead() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.activity.led = m.now()
}

// Activity returns the steps of a period, up to the present one.
func (m *Table) Activity(r *api.ActivityRequest) *api.ActivityReply {
	m.mu.Lock()
	defer m.mu.Unlock()
	const recent = activitySteps * activityStep
	period := time.Duration(min(max(r.GetPeriodMs(), 0), historySteps*historyStep.Milliseconds())) * time.Millisecond
	from := &m.activity.recent
	if period > recent {
		from = &m.activity.history
	}
	reply := from.last(m.now(), cmp.Or(period, recent))
	reply.SinceMs, reply.LeaderSinceMs, reply.UntilMs = convert.Millis(m.activity.started), convert.Millis(m.activity.led), convert.Millis(m.now())
	if r.GetWorkers() {
		reply.Workers = m.workerActivity()
	}
	return reply
}

// workerActivity describes the live workers, by ID. The lock is held.
func (m *Table) workerActivity() (all []*api.WorkerActivity) {
	now := m.now()
	for id, w := range m.members {
		if m.stateOf(w) != Live {
			continue
		}
		mark, started := &w.marks[0], min(int64(w.epoch), now.UnixMilli())
		all = append(all, &api.WorkerActivity{
			WorkerId: id, UptimeMs: now.UnixMilli() - started, Total: w.counted.proto(started),
			RecentMs: now.Sub(mark.at).Milliseconds(), Recent: new(w.counted.beyond(&mark.counted)).proto(convert.Millis(mark.at)),
		})
	}
	slices.SortFunc(all, func(a, b *api.WorkerActivity) int { return cmp.Compare(a.GetWorkerId(), b.GetWorkerId()) })
	return all
}
