package pathfs

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
)

func TestNewSizeHasNoTimeoutAtFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb, n := newTable(&client.Entry{Path: "/", Dir: true}), &node{}
		n.resizing.Store(resizeUnsent)
		for i, step := range []struct{ after, want time.Duration }{{time.Hour, 0}, {resizeTime - 1, 0}, {1, time.Minute}, {0, time.Minute}} {
			time.Sleep(step.after)
			if got := tb.attrTimeout(n, time.Minute); got != step.want {
				t.Errorf("answer %d has the timeout %v, want %v", i, got, step.want)
			}
		}
	})
}
