package fuse

import (
	"testing"
	"time"
	"unsafe"

	"millrace/client"
)

// setBack is a time of this process as it is after the wall clock was set back
// by so many seconds: the monotonic reading, which a time has besides, goes on.
// No public function makes one. A time's first word has the seconds, since 1885,
// above 30 bits of nanoseconds.
func setBack(t time.Time, seconds uint64) time.Time {
	*(*uint64)(unsafe.Pointer(&t)) -= seconds << 30
	return t
}

func TestSetBack(t *testing.T) {
	now := time.Now()
	then := setBack(now, 3600)
	if wall, monotonic := now.Round(0).Sub(then.Round(0)), now.Sub(then); wall != time.Hour || monotonic != 0 {
		t.Errorf("the wall clock went back by %v, the monotonic one by %v: setBack must learn how this Go makes a time", wall, monotonic)
	}
}

// TestClockIsSetBack: answers are as new as they are, whatever the wall clock
// says, and silence ends.
func TestClockIsSetBack(t *testing.T) {
	const back = 3600
	t.Run("nodes", func(t *testing.T) {
		tb := newTable(&client.Entry{Path: "/", Dir: true})
		now := time.Now()
		a := tb.node(entry("/x", "1", now), now)
		a.holdOpen()
		later := setBack(now.Add(time.Second), back)
		if b := tb.node(entry("/x", "2", now), later); b == a || !a.superseded.Load() {
			t.Error("a new version is taken for an old one")
		}
	})
	t.Run("local files", func(t *testing.T) {
		tb, l := newTable(&client.Entry{Path: "/", Dir: true}), &local{}
		now := time.Now()
		if !l.later(tb, now) || !l.later(tb, setBack(now.Add(2*localAgain), back)) {
			t.Error("the local file is not asked for")
		}
	})
}
