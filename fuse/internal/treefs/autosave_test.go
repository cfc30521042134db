package treefs

import (
	"testing"
	"time"
)

func TestPaceTellsLogs(t *testing.T) {
	for name, c := range map[string]struct {
		lengths    []int
		every      time.Duration
		atEnd, log bool
	}{
		"log":                  {[]int{80, 80, 80}, time.Second, true, true},
		"log after a dump":     {[]int{maxLogWrite, 80, 80, 80}, time.Minute, true, true},
		"burst":                {[]int{80, 80, 80, 80}, time.Second / 2, true, false},
		"tensors with headers": {[]int{80, maxLogWrite, 80, maxLogWrite, 80}, time.Second, true, false},
		"pages":                {[]int{4096, 4096, 4096}, time.Second, false, false},
	} {
		var p pace
		for i, length := range c.lengths {
			p.note(c.atEnd, length, time.Unix(1e9, 0).Add(time.Duration(i)*c.every))
		}
		if p.isLog() != c.log {
			t.Errorf("%s: taken for a log: %v", name, p.isLog())
		}
	}
}
