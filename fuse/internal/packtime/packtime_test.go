package packtime

import (
	"strings"
	"testing"
	"time"
)

// TestPackedTimesAreMonotonic: what is kept is fresh as long as it should be,
// also when somebody sets the clock.
func TestPackedTimesAreMonotonic(t *testing.T) {
	t.Parallel()
	e := NewEpoch()
	if got := e.Time(e.Moment(time.Now())); !strings.Contains(got.String(), " m=") {
		t.Errorf("%v has no monotonic reading", got)
	}
}
