package testmode

import (
	"slices"
	"testing"
	"time"

	"millrace/internal/size"
)

// named is a test under another name.
type named struct {
	testing.TB
	name string
}

func (n named) Name() string { return n.name }

func TestSeed(t *testing.T) {
	t.Setenv(seedEnv, "70")
	a, b := named{t, t.TempDir()}, named{t, t.TempDir()}
	if got := []uint64{Seed(a), Seed(b), Seed(a)}; !slices.Equal(got, []uint64{70, 70, 71}) {
		t.Errorf("seeds %v", got)
	}
	t.Setenv(seedEnv, "")
	if got := Seed(named{t, t.TempDir()}); got != 1 {
		t.Errorf("the default seed is %d", got)
	}
}

func TestWithTimers(t *testing.T) {
	type worker struct {
		PeerTimeout size.Duration `toml:"peer_timeout"`
		Heartbeat   size.Duration `toml:"heartbeat"`
	}
	if got := WithTimers("worker", worker{1, 2}); got != (worker{size.Duration(time.Minute), 2}) {
		t.Errorf("%+v", got)
	}
	if !slices.Contains(Env(), "MILLRACE_WORKER_PEER_TIMEOUT=1m") || !slices.Contains(DefaultTimers(), "MILLRACE_WORKER_PEER_TIMEOUT=") {
		t.Errorf("%q, %q", Env(), DefaultTimers())
	}
}
