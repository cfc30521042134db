package cacheworker

import (
	"fmt"
	"testing"
	"time"

	"millrace/block"
	"millrace/tier"
)

func TestCrowds(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, rounds int
		bytes         int64
		pause         time.Duration // after each read
		shared        bool
	}{
		"three hosts":              {3, 1, mib, 0, true},
		"many, in small reads":     {100, 16, mib / 16, time.Millisecond, true},
		"two hosts":                {2, 100, mib, 0, false},
		"headers":                  {100, 1, mib / 2, 0, false},
		"a host in each epoch":     {4, 10, 100 * mib, crowdPause, false},
		"two at an epoch's border": {4, 10, 100 * mib, crowdPause * 3 / 4, false},
	} {
		all, file, now := newCrowds(), block.FileID{1}, time.Now()
		for i := range c.hosts * c.rounds {
			all.note(file, fmt.Sprint("host", i%c.hosts), c.bytes, now)
			now = now.Add(c.pause)
		}
		if all.isShared(file, now) != c.shared || all.isShared(file, now.Add(tier.SharedFor)) || all.isShared(block.FileID{2}, now) {
			t.Errorf("%s: shared: %v, and later: %v", name, all.isShared(file, now), all.isShared(file, now.Add(tier.SharedFor)))
		}
	}
}
