package testmode

import (
	"runtime"
	"testing"
)

// AllocatesAtMost runs do, and fails the test if the process allocates more bytes meanwhile.
// The test must not be parallel. Under the race detector it only runs do.
func AllocatesAtMost(tb testing.TB, what string, most uint64, do func()) {
	tb.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	got := after.TotalAlloc - before.TotalAlloc
	tb.Logf("%s: %d KiB allocated", what, got>>10)
	if got > most && !Race {
		tb.Errorf("%s: want at most %d KiB", what, most>>10)
	}
}
