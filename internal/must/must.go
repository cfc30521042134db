// Package must has the assertions that the tests of all packages share. Each one ends the test
// when it fails, so it is called from the test's own goroutine.
package must

import (
	"testing"
	"time"
)

// timeout is for what has to happen, also on a machine that is overloaded.
const timeout = time.Minute

// OK fails the test unless err is nil.
func OK(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually polls a condition until it holds, and fails the test after a minute. what says
// what the test waits for.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	if !Poll(holds) {
		t.Fatalf("%s: not within %v", what, timeout)
	}
}

// Poll is Eventually for callers that report a timeout themselves. It returns false then.
func Poll(holds func() bool) bool {
	for began := time.Now(); !holds(); time.Sleep(2 * time.Millisecond) { //nolint:forbidigo // a test polls, for a bounded time
		if time.Since(began) > timeout {
			return false
		}
	}
	return true
}
