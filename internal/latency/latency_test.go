package latency

import (
	"math"
	"testing"
	"time"
)

func TestQuantiles(t *testing.T) {
	var r Recorder
	var h Histogram
	if len(r.Counts()) != 0 || h.Quantile(0.5) != 0 {
		t.Error("nothing was counted yet")
	}
	for ms := range 1000 {
		r.Observe(time.Duration(ms) * time.Millisecond)
	}
	r.Observe(-time.Second)
	r.Observe(time.Hour)
	if copy(h[:], r.Counts()); h.Count() != 1002 || h[0] != 2 || h[Buckets-1] != 1 {
		t.Errorf("counts %v", h)
	}
	for _, q := range []float64{0.1, 0.5, 0.9, 0.99} {
		if got := h.Quantile(q); math.Abs(got.Seconds()/q-1) > 0.05 {
			t.Errorf("quantile %v of 0 to 1 s is %v", q, got)
		}
	}
}
