package native

import "testing"

func TestWritable(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		free   []int64
		copies int
		want   int64
	}{
		{[]int64{90, 30}, 1, 120},
		{[]int64{90, 90, 90, 90}, 3, 120},
		{[]int64{900, 30, 30}, 2, 60},
		{[]int64{900, 60, 60, 60}, 3, 90},
		{[]int64{900, 1, 1}, 3, 1},
		{[]int64{90, 80, 0}, 3, 80}, // with two copies
		{[]int64{90, 0, 0}, 3, 0},
		{[]int64{90}, 3, 90}, // the others are down
	} {
		if got := writable(c.free, c.copies); got != c.want {
			t.Errorf("%d copies on %v: %d, want %d", c.copies, c.free, got, c.want)
		}
	}
}
