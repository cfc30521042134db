package harness

import (
	"context"
	"errors"
	"time"

	"millrace/internal/wait"
	"millrace/launch/process"
)

// longestPause bounds the time between two checks of a condition.
const longestPause = time.Second

// Until waits until the condition holds. The error says what it said last.
//
// A check often starts a command or scrapes metrics. So the pause grows with its cost, and with
// the time waited: the processors are for what is being waited for.
func Until(ctx context.Context, condition func() error) error {
	for began := time.Now(); ; {
		asked := time.Now()
		err := condition()
		if err == nil {
			return nil
		}
		pause := min(max(process.Poll, 2*time.Since(asked), time.Since(began)/16), longestPause)
		if e := wait.For(ctx, pause); e != nil {
			return errors.Join(e, err)
		}
	}
}
