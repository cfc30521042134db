package route

import (
	"slices"
	"testing"
)

func TestConnectionsAreAddedUnderLoad(t *testing.T) {
	for _, c := range []struct {
		reads, size int
		want        [4]int
	}{
		{16, minReadCost, [4]int{16}},
		{17, minReadCost, [4]int{16, 1}},
		{4, 512 << 10, [4]int{2, 2}},
		{8, PieceSize, [4]int{2, 2, 2, 2}},
	} {
		w, got := Worker{slots: []*slot{{}, {}, {}, {}}}, [4]int{}
		for range c.reads {
			s := w.readSlot()
			s.inFlight.Add(int64(c.size))
			got[slices.Index(w.slots, s)]++
		}
		if got != c.want {
			t.Errorf("%d reads of %d bytes: %v, want %v", c.reads, c.size, got, c.want)
		}
	}
}
