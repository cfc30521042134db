package fuse

import (
	"testing"
)

func TestInodeNumbersInUseAreKept(t *testing.T) {
	var m inodeNumbers
	m.set(2, 20)
	m.set(3, 30)
	for i := range uint64(2 * numbersKept) {
		if m.set(100+i, i); i%1000 == 0 && m.of(2) != 20 {
			t.Fatalf("a number in use is lost after %d others", i)
		}
	}
	if m.of(3) != 3 {
		t.Error("a number is kept for ever")
	}
}
