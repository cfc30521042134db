package up

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
)

// slowFlusher reports progress each second, and then ends with its result.
type slowFlusher struct {
	seconds  int64
	progress func(second int64) client.FlushProgress
	result   error
}

func (f slowFlusher) Flush(ctx context.Context, _ string, o client.FlushOptions) error {
	for i := range f.seconds {
		time.Sleep(time.Second)
		if o.Progress(f.progress(i)); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return f.result
}

func TestFinish(t *testing.T) {
	failed := func(state string) error {
		return &client.FlushError{Failed: []client.PendingChange{{Path: "/a", State: state}}}
	}
	for name, tc := range map[string]struct {
		flusher slowFlusher
		says    string
		stays   bool
	}{
		"one large file": {flusher: slowFlusher{600, func(int64) client.FlushProgress { return client.FlushProgress{Changes: 1} }, nil}},
		"some attempts fail": {flusher: slowFlusher{600, func(i int64) client.FlushProgress {
			return client.FlushProgress{Changes: 100 - i/10, Cause: "slow down"}
		}, nil}},
		"an outage": {slowFlusher{600, func(int64) client.FlushProgress {
			return client.FlushProgress{Changes: 1, Bytes: 5, Cause: "away"}
		}, nil}, "gave up after 20s without progress, with 1 change (5 B) pending; uploads fail: away (what is pending stays in /", true},
		"a silent under-store": {slowFlusher{21, func(i int64) client.FlushProgress {
			return client.FlushProgress{Changes: 1, Bytes: 5, Idle: time.Duration(i+1) * time.Second}
		}, nil}, "gave up after 20s without progress, with 1 change (5 B) pending (what is pending stays in /", true},
		"a refusal":  {slowFlusher{result: failed(client.PendingRefused)}, "/a is refused (what is pending stays", true},
		"a conflict": {slowFlusher{result: failed(client.PendingConflict)}, "the under-store has both versions", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := &Uploads{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Waiting: func() {}}
				err := u.Finish(t.Context(), tc.flusher)
				// A role that ends with context.Canceled counts as stopped in good order.
				if (err == nil) != (tc.says == "") || err != nil && !strings.Contains(err.Error(), tc.says) || errors.Is(err, context.Canceled) {
					t.Errorf("got %v, want %q", err, tc.says)
				}
				if got := HasWriteBack(u.DataDir); got != tc.stays {
					t.Errorf("the directory is marked: %v", got)
				}
			})
		})
	}
}
