package hosts

import (
	"testing"
	"time"
)

func TestAgentsThatAreBehind(t *testing.T) {
	var a agents
	now := time.Now()
	a.heard("down", agent{at: now.Add(-time.Hour)})
	a.heard("current", agent{at: now, index: 7})
	a.heard("late", agent{at: now, index: 6})
	since := now.Add(-time.Minute)
	if !a.behind(7, since) || a.behind(6, since) {
		t.Error("the late agent is misjudged")
	}
	if a.forget("late"); a.behind(7, since) {
		t.Error("an agent that is down or removed is waited for")
	}
	if a.seen("late") != 0 || a.seen("current") != now.UnixMilli() {
		t.Errorf("seen at %d and %d", a.seen("late"), a.seen("current"))
	}
}
