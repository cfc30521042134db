package tier

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"millrace/internal/must"
	"millrace/internal/progress"
)

func TestDropStopsWhenItsContextEnds(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 32 * mib}})
	fillBelow(t, s, "a", 6)
	mount := testFile("a/0", "1", mib).MountID
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var sum progress.Step
	ctx = progress.With(ctx, func(step progress.Step) {
		sum = sum.Add(step)
		if sum.Files == 2 {
			cancel()
		}
	})
	d, err := s.DropContext(ctx, Place{mount, "a"}, false)
	if want := (progress.Step{Files: 2, Bytes: 2 * mib, Found: 6}); !errors.Is(err, context.Canceled) || d != (Dropped{Files: 2, Bytes: 2 * mib}) || sum != want {
		t.Errorf("it dropped %+v, and reported %+v: %v", d, sum, err)
	}
	wantUsage(t, s, "a", 4*mib, 0)
}

func TestDropKeepsPinned(t *testing.T) {
	for _, away := range []bool{false, true} {
		t.Run(fmt.Sprint("directory away=", away), func(t *testing.T) {
			s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 32 * mib}}, withRules(rulesOf(t, "/m/a pin=yes", "/m/a/1 pin=no")))
			fillBelow(t, s, "a", 3)
			fillBelow(t, s, "b", 1)
			want := Dropped{Files: 2, Bytes: 2 * mib, Kept: 2 * mib}
			if away {
				s.dirs[0].fail(s.dirs[0].unusable(syscall.EIO))
				s.takeOffline(s.dirs[0])
				want = Dropped{}
			}
			if d, err := s.DropContext(t.Context(), Place{MountID: 1}, true); err != nil || d != want {
				t.Fatalf("it dropped %+v, want %+v: %v", d, want, err)
			}
			if away {
				must.OK(t, s.recoverFailed(0))
			}
			wantUsage(t, s, "", 2*mib, 2*mib)
		})
	}
}
