package launch

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/daemon"
	"millrace/internal/errs"
)

// TestWorkerWithoutMasters: its service counts as started, but only after the masters had their time.
func TestWorkerWithoutMasters(t *testing.T) {
	t.Parallel()
	for kind, want := range map[errs.Kind]time.Duration{errs.Unavailable: registrationWait, errs.Invalid: 0} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.DiscardHandler)
			n := &node{log: log, group: daemon.NewGroup(log)}
			began := time.Now()
			err := n.waitReady(t.Context(), "worker", n.readyOrAlone(t.Context(), func() error { return kind }))
			if took := time.Since(began); err != nil || took != want {
				t.Errorf("a worker that says %q is started after %v with %v, want after %v", kind, took, err, want)
			}
		})
	}
}
