package testmode

import (
	"os"
	"testing"
)

// The reasons that Long, Alone and Bulk give, which command testsum looks for.
const (
	LongMark  = "LONG: make test-full runs it"
	AloneMark = "ALONE: it runs after the other tests"
	BulkMark  = "BULK: its full size runs afterwards, without the race detector"
)

// CrowdedEnv is the environment variable that is set while the tests of several
// packages run at once.
const CrowdedEnv = "MILLRACE_CROWDED"

// Long leaves the test to the full suite.
func Long(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip(LongMark)
	}
}

// Size returns how many operations, files or bytes a test uses: quick in the
// gate, full otherwise.
func Size[T any](quick, full T) T {
	if testing.Short() {
		return quick
	}
	return full
}

// Bulk is Size where the full size repeats the same code so often that the race detector, which
// makes it up to ten times slower, would learn nothing from it. With RACE=1 such a test runs
// twice: at the quick size with the detector, and at the full size without.
func Bulk[T any](tb testing.TB, quick, full T) T {
	tb.Helper()
	if Race && !testing.Short() && os.Getenv(CrowdedEnv) != "" {
		tb.Log(BulkMark)
		return quick
	}
	return Size(quick, full)
}

// Alone postpones the test until no other one runs. It is for tests that change
// the machine's page cache, or depend on what is in it.
func Alone(tb testing.TB) {
	tb.Helper()
	if os.Getenv(CrowdedEnv) != "" {
		tb.Skip(AloneMark)
	}
}
