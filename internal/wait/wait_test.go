package wait_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/wait"
)

func TestFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if err := wait.For(t.Context(), time.Hour); err != nil || time.Since(began) != time.Hour {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began = time.Now()
		if err := wait.For(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Minute {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestDoubling(t *testing.T) {
	d := wait.Doubling(time.Second, 6*time.Second, 0)
	want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 6 * time.Second, 6 * time.Second}
	for range 2 {
		var got []time.Duration
		for range want {
			got = append(got, d.NextBackOff())
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		d.Reset()
	}
	d = wait.Doubling(time.Second, time.Second, 0.25)
	for range 1000 {
		if got := d.NextBackOff(); got < 750*time.Millisecond || got > 1250*time.Millisecond+1 {
			t.Fatalf("%v is not within a quarter of a second", got)
		}
	}
}

func TestWhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, stop := wait.While(t.Context(), time.Second, func() bool { return time.Since(began) < 2500*time.Millisecond })
		defer stop()
		if <-ctx.Done(); time.Since(began) != 3*time.Second {
			t.Errorf("it ends after %v", time.Since(began))
		}
		ctx, stop = wait.While(t.Context(), time.Second, func() bool { t.Error("it asks after its stop"); return true })
		if stop(); ctx.Err() == nil {
			t.Error("it outlasts its stop")
		}
	})
}
