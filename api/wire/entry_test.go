package wire

import (
	"testing"
	"time"
)

// TestTimes: a time is sent as milliseconds and a rest.
func TestTimes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		at   time.Time
		ms   int64
		rest uint32
	}{
		{time.Time{}, 0, 0},
		{time.Unix(1_577_836_800, 123_000_000), 1_577_836_800_123, 0},
		{time.Unix(1_577_836_800, 123_456_789), 1_577_836_800_123, 456_790},
		{time.Unix(0, 0), 0, 1},
		{time.Unix(0, -1), -1, 1_000_000},
	} {
		if ms, rest := MTime(tc.at); ms != tc.ms || rest != tc.rest {
			t.Errorf("%v: %d ms and %d, want %d and %d", tc.at, ms, rest, tc.ms, tc.rest)
		}
	}
}
