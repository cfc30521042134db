package members

import (
	"millrace/api"
	"millrace/internal/latency"
)

// The sums of a traffic.
const (
	sumServed       = iota // bytes to readers
	sumFetched             // bytes from under-stores
	sumMissed              // of those, the bytes for readers
	sumRemote              // bytes to readers on other hosts
	sumRemoteMissed        // of those, the bytes from under-stores
	sumWritten
	sumEvicted
	sumCommits
	sumReadErrors
	sumCommitErrors
	sumChecksumErrors
	sumCount
)

// traffic is what a process has counted since its start, or the cluster within one step.
type traffic struct {
	sums            [sumCount]int64
	reads, ufsReads latency.Histogram
}

func trafficOf(c *api.Counters) *traffic {
	t := &traffic{sums: [sumCount]int64{
		sumServed: c.GetBytesServed(), sumFetched: c.GetUfsBytesRead(), sumMissed: c.GetUfsBytesForReads(),
		sumRemote: c.GetRemoteBytes(), sumRemoteMissed: c.GetUfsBytesForRemote(),
		sumWritten: c.GetBytesWritten(), sumEvicted: c.GetEvictedBytes(), sumCommits: c.GetCommits(),
		sumReadErrors: c.GetReadErrors(), sumCommitErrors: c.GetCommitErrors(), sumChecksumErrors: c.GetChecksumErrors(),
	}}
	copy(t.reads[:], c.GetReadLatency())
	copy(t.ufsReads[:], c.GetUfsLatency())
	return t
}

// pairs calls f with each number of t and the same one of other.
func (t *traffic) pairs(other *traffic, f func(own *int64, other int64)) {
	for i := range t.sums {
		f(&t.sums[i], other.sums[i])
	}
	for i := range t.reads {
		f(&t.reads[i], other.reads[i])
		f(&t.ufsReads[i], other.ufsReads[i])
	}
}

func (t *traffic) add(more *traffic) { t.pairs(more, func(own *int64, n int64) { *own += n }) }

// beyond returns by how much each number exceeds that of before.
func (t *traffic) beyond(before *traffic) traffic {
	rest := *t
	rest.pairs(before, func(own *int64, n int64) { *own = max(*own-n, 0) })
	return rest
}

func (t *traffic) proto(startMs int64) *api.ActivityStep {
	s := &t.sums
	return &api.ActivityStep{
		StartMs: startMs, BytesServed: s[sumServed], BytesHit: max(s[sumServed]-s[sumMissed], 0),
		UfsBytesRead: s[sumFetched], UfsBytesForReads: s[sumMissed], RemoteBytes: s[sumRemote], UfsBytesForRemote: s[sumRemoteMissed],
		BytesWritten: s[sumWritten], EvictedBytes: s[sumEvicted], Commits: s[sumCommits],
		ReadErrors: s[sumReadErrors], CommitErrors: s[sumCommitErrors], ChecksumErrors: s[sumChecksumErrors],
		ReadLatency: percentilesOf(&t.reads), UfsLatency: percentilesOf(&t.ufsReads),
	}
}

func percentilesOf(h *latency.Histogram) *api.Percentiles {
	return &api.Percentiles{
		Count: h.Count(), P50Us: h.Quantile(0.5).Microseconds(), P90Us: h.Quantile(0.9).Microseconds(), P99Us: h.Quantile(0.99).Microseconds(),
	}
}
