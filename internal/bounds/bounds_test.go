package bounds_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"millrace/internal/bounds"
	"millrace/internal/size"
)

func TestMessages(t *testing.T) {
	for i, tc := range []struct {
		err  error
		want string
	}{
		{bounds.Between("n", 1, 1, 4), "<nil>"},
		{bounds.Between("n", 4, 1, 4), "<nil>"},
		{bounds.Between("n", 0, 1, 4), "n: 0: want 1 to 4"},
		{bounds.Between("n", 5, 1, 4), "n: 5: want 1 to 4"},
		{bounds.Between("share", math.NaN(), 0, 1), "share: NaN: want 0 to 1"},
		{bounds.Between("memory", size.KiB, size.MiB, size.GiB), "memory: 1KiB: want 1MiB to 1GiB"},
		{bounds.AtLeast("n", 1, 1), "<nil>"},
		{bounds.AtLeast("timeout", 0, size.Duration(time.Minute)), "timeout: 0s: want 1m or more"},
	} {
		if got := fmt.Sprint(tc.err); got != tc.want {
			t.Errorf("%d: %s, want %s", i, got, tc.want)
		}
	}
}
