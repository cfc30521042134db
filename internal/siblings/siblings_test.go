package siblings

import (
	"fmt"
	"testing"
	"time"
)

func TestCounter(t *testing.T) {
	s, now := New(), time.Now()
	look := func(dir string, after time.Duration, want int) {
		t.Helper()
		if got := s.Look(dir, now.Add(after)); got != want {
			t.Fatalf("%d names of %s are listed, want %d", got, dir, want)
		}
	}
	// Questions that lie far apart are not counted together.
	for range 3 {
		look("/slow", 0, 0)
		look("/slow", 0, 0)
		now = now.Add(lookupWindow)
	}
	// One listing of a directory at a time, and few in all.
	for i := range maxAhead {
		dir := fmt.Sprint("/", i)
		look(dir, 0, 0)
		look(dir, 0, 0)
		look(dir, 0, 256)
	}
	for range 20 {
		look("/0", 2*lookupWindow, 0)
	}
	look("/more", 0, 0)
	look("/more", 0, 0)
	look("/more", 0, 0)
	s.Listed("/0", false)
	look("/more", 0, 256)
	s.Listed("/1", false)
	look("/0", 0, 4096)
}
