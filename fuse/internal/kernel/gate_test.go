package kernel

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestGate(t *testing.T) {
	for _, shut := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var g Gate
			isIdle := func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				return g.AwaitIdle(ctx)
			}
			g.Enter()
			holding, entered := g.Holding(), make(chan bool, 1)
			g.Hold()
			<-holding
			go func() { entered <- g.Enter() }()
			g.Extend()
			if g.Leave(); isIdle() {
				t.Error("it is idle before the follow-up has ended")
			}
			time.AfterFunc(time.Millisecond, g.Leave)
			if !isIdle() || len(entered) > 0 {
				t.Error("new work was not held back")
			}
			if g.endHold(shut); <-entered == shut || g.Enter() == shut {
				t.Errorf("shut is %t, and so is Enter", shut)
			}
		})
	}
}
