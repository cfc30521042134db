package progress

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/errs"
)

func TestTimeoutCountsFromTheLastReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var files int64
		ctx, cancel := WithTimeout(With(t.Context(), func(s Step) { files += s.Files }), time.Second)
		defer cancel()
		for range 100 {
			<-time.After(900 * time.Millisecond)
			Reporter(ctx)(Step{Files: 1})
		}
		last := time.Now()
		<-ctx.Done()
		if cause := context.Cause(ctx); time.Since(last) != time.Second || !errors.Is(cause, errs.Timeout) || files != 100 {
			t.Errorf("it ended %v after the last report, with %v, and %d files were passed on", time.Since(last), cause, files)
		}
	})
}

func TestGroupReportsToItsMembers(t *testing.T) {
	var g Group
	var first, second int64
	leave := g.Join(With(t.Context(), func(s Step) { first += s.Files }))
	defer g.Join(With(t.Context(), func(s Step) { second += s.Files }))()
	defer g.Join(t.Context())()
	g.Report(Step{Files: 1})
	leave()
	g.Report(Step{Files: 2})
	if first != 1 || second != 3 {
		t.Errorf("the members got %d and %d files", first, second)
	}
}
