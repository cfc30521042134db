package members

import (
	"context"
	"time"

	"millrace/api"
)

const (
	// StatusTimeout bounds how long a status waits for workers.
	StatusTimeout = 500 * time.Millisecond
	// MaxUFSErrors bounds the failing under-stores that one member reports.
	MaxUFSErrors = 100
)

// Counters returns the sums over workers and clients.
func (m *Table) Counters() *api.Counters {
	m.mu.Lock()
	defer m.mu.Unlock()
	sum := &api.Counters{UfsRequests: make(map[string]int64)}
	for _, w := range m.members {
		AddCounters(sum, w.counters)
	}
	for _, c := range m.clients {
		AddCounters(sum, c.Counters)
		sum.PassthroughBytes += c.passed
	}
	return sum
}

// AddCounters adds c to sum, whose map of requests is not nil.
func AddCounters(sum, c *api.Counters) {
	sum.BytesServed += c.GetBytesServed()
	sum.UfsBytesForReads += c.GetUfsBytesForReads()
	sum.UfsBytesRead += c.GetUfsBytesRead()
	sum.UfsListBytes += c.GetUfsListBytes()
	for op, n := range c.GetUfsRequests() {
		sum.UfsRequests[op] += n
	}
	sum.PageHits += c.GetPageHits()
	sum.PageMisses += c.GetPageMisses()
	sum.ChecksumErrors += c.GetChecksumErrors()
	sum.EvictedBytes += c.GetEvictedBytes()
	sum.OpensPassthrough += c.GetOpensPassthrough()
	sum.OpensCopy += c.GetOpensCopy()
	sum.BytesWritten += c.GetBytesWritten()
	sum.Commits += c.GetCommits()
	sum.CommitErrors += c.GetCommitErrors()
	sum.RecoveryFiles += c.GetRecoveryFiles()
}

// boundErrors bounds what is kept of a worker's under-store errors.
func boundErrors(said []*api.UFSTrouble) []*api.UFSTrouble {
	return said[:min(len(said), MaxUFSErrors)]
}

// RefreshCounters asks the live workers for their current counters, so that a status includes
// all that happened before it. For one that does not answer, the last heartbeat counts.
func (p *Pool) RefreshCounters(ctx context.Context, m *Table) {
	ctx, cancel := context.WithTimeout(ctx, StatusTimeout)
	defer cancel()
	err := p.EachWithin(ctx, m.Live(), StatusTimeout, func(ctx context.Context, w Worker, c api.WorkerServiceClient) error {
		f, err := c.Figures(ctx, &api.FiguresRequest{})
		if err == nil {
			m.setCounters(w.ID, f)
		}
		return err
	})
	if err != nil {
		p.log.Debug("a worker did not say what it counts", "error", err)
	}
}

// setCounters takes in what a worker counts. It says nothing of whether the worker is
// alive: that is for its heartbeats.
func (m *Table) setCounters(id string, f *api.FiguresReply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.members[id]; w != nil {
		w.tiers, w.counters, w.ufsErrors = f.GetTiers(), f.GetCounters(), boundErrors(f.GetUfsTroubles())
		m.activity.add(m.now(), &w.counted, trafficOf(w.counters))
	}
}

// WorkerCounters returns what each worker has counted, by its ID.
func (m *Table) WorkerCounters() map[string]*api.Counters {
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
