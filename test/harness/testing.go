package harness

import (
	"testing"
)

// EndWith closes the process when a test ends, and shows its log if that has failed.
func (p *Process) EndWith(tb testing.TB) {
	tb.Cleanup(func() { end(tb, p.Close(), p) })
}

// EndWith closes the cluster when a test ends, and shows its logs if that has failed.
func (c *Cluster) EndWith(tb testing.TB) {
	tb.Cleanup(func() { end(tb, c.Close(), c.Processes()...) })
}

func end(tb testing.TB, closed error, all ...*Process) {
	if closed != nil {
		tb.Error(closed)
	}
	if tb.Failed() {
		for _, p := range all {
			tb.Logf("the log of %s ends with:\n%s", p.Name, p.LogTail())
		}
	}
}
