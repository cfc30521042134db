package logging

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func wantCount(t *testing.T, l *Log, text string, want int) {
	t.Helper()
	if got := strings.Count(string(l.Recent()), text); got != want {
		t.Errorf("%q is there %d times, want %d:\n%s", text, got, want, l.Recent())
	}
}

func TestRepeatsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(io.Discard, Text, slog.LevelInfo)
		for i := range 1000 {
			l.Logger().With("role", "a").Warn("down", "error", errors.New("x"))
			l.Logger().Error("bad", "n", i)
			l.Logger().Info("event", "n", i)
			l.Logger().Info("tick")
		}
		l.Logger().With("role", "b").Warn("down", "error", errors.New("x"))
		wantCount(t, l, "msg=down", 2)
		wantCount(t, l, "msg=bad", variants)
		wantCount(t, l, "msg=event", 1000)
		time.Sleep(window)
		synctest.Wait()
		wantCount(t, l, "msg=down role=a error=x repeats=999\n", 1)
		wantCount(t, l, "msg=bad n=999 similar=950\n", 1)
		wantCount(t, l, "msg=tick repeats=990\n", 1)

		l.Logger().Error("bad", "n", 0)
		l.Logger().Error("bad", "n", 0)
		wantCount(t, l, "msg=bad n=0\n", 2) // once in each window
		l.Close()
		wantCount(t, l, "msg=bad n=0 repeats=1\n", 1)
		if w, e := l.warnings.Load(), l.errors.Load(); w != 1001 || e != 1002 {
			t.Errorf("%d warnings and %d errors", w, e)
		}
	})
}

func TestTemporaryLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(io.Discard, JSON, slog.LevelError)
		defer l.Close()
		l.SetLevel(slog.LevelWarn, 0)
		l.SetLevel(slog.LevelInfo, time.Minute)
		l.SetLevel(slog.LevelDebug, time.Hour)
		time.Sleep(2 * time.Minute)
		for range 20 {
			l.Logger().Debug("detail")
		}
		time.Sleep(time.Hour)
		l.Logger().Debug("detail")
		wantCount(t, l, `"msg":"detail"`, 20)
		if level, until := l.Level(); level != slog.LevelWarn || !until.IsZero() {
			t.Errorf("%v until %v, want the last lasting level", level, until)
		}
	})
}

func TestMemoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(io.Discard, Text, slog.LevelInfo)
		defer l.Close()
		for i := range 10_000 {
			l.Logger().Info("event", "text", strings.Repeat("x", 200), "n", i)
		}
		kept := string(l.Recent())
		if len(kept) > 2*recentHalf || !strings.HasPrefix(kept, "time=") || !strings.HasSuffix(kept, "n=9999\n") || len(l.repeats.lines) > maxLines {
			t.Errorf("%d bytes and %d lines are kept", len(kept), len(l.repeats.lines))
		}
	})
}
