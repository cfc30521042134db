package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"millrace/cachemaster/fsm"
)

// slotJobs makes a job of each letter, which is its owner. A capital one is throttled.
func slotJobs(letters string) (jobs []slotJob) {
	for i, c := range strings.Split(letters, "") {
		owner := strings.ToLower(c)
		jobs = append(jobs, slotJob{id: fmt.Sprint(i, c), owner: fsm.Owner(owner), throttled: c != owner})
	}
	return jobs
}

func TestJobSlots(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ what, running, queued, start string }{
		{"one owner, the oldest first", "", "aaa", "0a 1a"},
		{"a free slot goes to the owner with the fewest", "a", "ab", "1b"},
		{"owners take turns", "", "aabb", "0a 2b"},
		{"each owner runs one job", "aa", "aBBcc", "1B 3c"},
		{"one job passes throttled ones", "AA", "Aaa", "1a"},
		{"throttling running jobs gains no further slots", "AAA", "a", ""},
		{"the bound of all", "abcdefg", "hi", "0h"},
	} {
		slots := newJobSlots(2)
		for _, j := range slotJobs(c.running) {
			slots.take(j)
		}
		start, waiting := slots.assign(slotJobs(c.queued))
		if strings.Join(start, " ") != c.start || len(start)+len(waiting) != len(c.queued) {
			t.Errorf("%s: %v start and %v wait, want %q to start", c.what, start, waiting, c.start)
		}
	}
}
