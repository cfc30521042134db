package writebuf

import "testing"

func TestBuffersGrowWithinTheUsersShare(t *testing.T) {
	p := New(8 * Max)
	grow := func(user string, buf []byte, size, want int) []byte {
		t.Helper()
		had := string(buf)
		if buf = p.Grow(user, buf, size); cap(buf) != want || string(buf) != had {
			t.Fatalf("%s asks for %d and gets %d with %q, want %d with %q", user, size, cap(buf), buf, want, had)
		}
		return buf
	}
	first := append(grow("ann", nil, 1, Min), "data"...)
	anns := [][]byte{grow("ann", grow("ann", first, Min+1, 2*Min), 2*Max, Max)}
	for _, left := range []int{Max, Max, Max, Max, Max, Max, Max, 8 * Min, 2 * Min, Min, Min} {
		anns = append(anns, grow("ann", nil, Max, left))
	}
	grow("ann", anns[len(anns)-1], Max, Min)
	grow("bob", nil, Max, Max)
	for _, buf := range anns {
		p.Put("ann", buf)
	}
	if held := p.budget.Held("ann"); held != 0 {
		t.Errorf("%d slots are left", held)
	}
}
