package kernel

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestsEndWhenOverdueAndWithTheMount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		life, unmount := context.WithCancel(t.Context())
		r := NewRequests(life)
		go r.Run()
		overdue, spared := r.Context(nil, 0), r.Context(nil, 0)
		overdue.CancelAfter(time.Second)
		spared.CancelAfter(time.Second)
		spared.CancelAfter(0)
		began := time.Now()
		<-overdue.Done()
		synctest.Wait()
		if took := time.Since(began); took < time.Second || took > time.Second+WatchInterval || spared.Err() != nil {
			t.Errorf("canceled after %v, and the other: %v", took, spared.Err())
		}
		unmount()
		synctest.Wait()
		if late := r.Context(nil, 0); spared.Err() == nil || late.Err() == nil {
			t.Errorf("after the mount's end: %v, and a new one: %v", spared.Err(), late.Err())
		}
	})
}

func TestStatusDoomed(t *testing.T) {
	for text, want := range map[string]bool{
		"Name:\tx\nState:\tS (sleeping)\nSigPnd:\t0000000000000000\nShdPnd:\t0000000000000000\n": false,
		"State:\tS (sleeping)\nSigPnd:\t0000000000010000\nShdPnd:\t0000000000000000\n":           false,
		"State:\tS (sleeping)\nSigPnd:\t0000000000000100\n":                                      true,
		"State:\tS (sleeping)\nShdPnd:\t0000000000010100\n":                                      true,
		"State:\tZ (zombie)\n": true,
		"":                     false,
		"SigPnd: what\n":       false,
	} {
		if got := statusDoomed([]byte(text)); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
	if doomed(0) {
		t.Error("a process that cannot be seen is not doomed")
	}
}

// FuzzStatusDoomed: no /proc/PID/status makes the reader panic, and only one
// with a signal or a dead state says that the process ends.
func FuzzStatusDoomed(f *testing.F) {
	f.Add("State:\tS (sleeping)\nSigPnd:\t0000000000000100\n")
	f.Add("State:\tZ\n")
	f.Add("")
	f.Fuzz(func(t *testing.T, status string) {
		doomed := statusDoomed([]byte(status))
		if doomed && !strings.Contains(status, "State") && !strings.Contains(status, "Pnd") {
			t.Errorf("%q", status)
		}
	})
}
