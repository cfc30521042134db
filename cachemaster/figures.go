package cachemaster

import (
	"context"
	"time"

	"millrace/api"
)

// figuresPatience bounds how long a status waits for what workers count.
const figuresPatience = 500 * time.Millisecond

// askFigures has the live workers tell what they count and hold now, so that a status
// has what was read, loaded or freed before it was asked for. Of one that does not
// answer in time, or is older, it has what the last heartbeat said.
func (m *Master) askFigures(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, figuresPatience)
	defer cancel()
	err := m.workers.each(ctx, m.members.reachable(true), figuresPatience, func(ctx context.Context, w workerAddr, c api.WorkerServiceClient) error {
		f, err := c.Figures(ctx, &api.FiguresRequest{})
		if err == nil {
			m.members.setFigures(w.id, f)
		}
		return err
	})
	if err != nil {
		m.log.Debug("a worker did not say what it counts", "error", err)
	}
}

// setFigures takes in what a worker counts. It says nothing of whether the worker is
// alive: that is for its heartbeats.
func (m *membership) setFigures(id string, f *api.FiguresReply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.members[id]; w != nil {
		w.tiers, w.counters, w.troubles = f.GetTiers(), f.GetCounters(), fewTroubles(f.GetUfsTroubles())
		m.activity.add(m.now(), &w.counted, trafficOf(w.counters))
	}
}

// workerCounters returns what each worker has counted, by its ID.
func (m *membership) workerCounters() map[string]*api.Counters {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[string]*api.Counters, len(m.members))
	for id, w := range m.members {
		if w.counters != nil {
			all[id] = w.counters
		}
	}
	return all
}
