package writeback

import "time"

// Uploads compete with writers for the Raft log, and for the workers' disks and CPUs. So they let a
// burst of writing pass first, as the kernel does with dirty pages. Under writing that lasts, they only
// run later by the difference of the two delays.

const (
	// usualDelay is for how long a key must not have changed, so that most temporary files never travel.
	usualDelay = 5 * time.Second
	// burstDelay takes its place while more than burstRate keys a second become pending.
	burstDelay = 30 * time.Second
	burstRate  = 100
)

// burst measures how fast keys become pending.
type burst struct {
	since time.Time
	keys  int64 // that had become pending until then
	on    bool
}

// delay returns the delay of uploads. keys counts those that have become pending so far.
func (b *burst) delay(now time.Time, keys int64) time.Duration {
	if passed := now.Sub(b.since); passed >= time.Second {
		*b = burst{since: now, keys: keys, on: float64(keys-b.keys) > burstRate*passed.Seconds()}
	}
	if b.on {
		return burstDelay
	}
	return usualDelay
}
