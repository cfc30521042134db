package writebuf

import "testing"

func TestJournalsAreBounded(t *testing.T) {
	pool, budget := New(4*Max), NewBudget(fullAt+2*Max)
	fill := func(j *Journal) (n uint64) {
		for !j.IsFull() {
			n++
			j.Add(Change{Number: n, Data: pool.Grow("ann", nil, Max)[:Max]}, pool)
		}
		return n
	}
	first, second := budget.NewJournal("ann"), budget.NewJournal("ann")
	if a, b := fill(&first), fill(&second); a != fullAt/Max || b != 3 {
		t.Fatalf("they have taken %d and %d chunks", a, b)
	}
	first.Drop(10)
	for after, want := range map[uint64]uint64{0: 11, 10: 11, 63: 64, 64: 0} {
		if c, _ := first.After(after); c.Number != want {
			t.Errorf("change %d follows %d, want %d", c.Number, after, want)
		}
	}
	first.Drop(64)
	second.Drop(3)
	if a, b := pool.budget.Held("ann"), budget.units.Held("ann"); a != 0 || b != 0 || second.IsFull() {
		t.Errorf("%d buffers and %d units are not given back", a, b)
	}
}
