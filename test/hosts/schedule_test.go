package hosts

import (
	"testing"
	"time"
)

func TestFramesShareTheRateButNotTheDelay(t *testing.T) {
	s, start := schedule{Delay: time.Minute, Rate: maxBacklog / 2}, time.Now()
	for i, c := range []struct {
		at, due int // in seconds; due is 0 if it is dropped
	}{{0, 61}, {0, 62}, {0, 0}, {1, 63}, {10, 71}} {
		due, ok := s.add(start.Add(time.Duration(c.at)*time.Second), maxBacklog/2)
		if ok != (c.due > 0) || ok && due.Sub(start) != time.Duration(c.due)*time.Second {
			t.Errorf("frame %d arrives after %v, %v; want %d s", i, due.Sub(start), ok, c.due)
		}
	}
}
