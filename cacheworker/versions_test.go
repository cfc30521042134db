package cacheworker

import (
	"testing"

	"millrace/internal/errs"
)

func TestNewVersionTakesTheRoomOfTheOld(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 16 * mib})
	for _, tag := range []string{"v1", "v2"} {
		tk := r.store.put("f", tag, 10*mib)
		for _, in := range runTask(t, r.client(), wholeTask(t, "J", []string{"J"}, tk)) {
			wantResult(t, in, errs.Unknown, "")
		}
		if _, n := r.tier.Cached(tk.FileID); n != tk.Length {
			t.Errorf("%d bytes of %s are cached", n, tag)
		}
	}
}

func TestReadOfNewVersionTakesThePin(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.rule(1, map[string]string{"pin": "yes"})
	for i, tag := range []string{"v1", "v2"} {
		tk := r.store.put("d/f", tag, int64(i+1)*mib)
		r.mustRead(tk, tk.Geometry().Whole())
		if n := r.tier.Pinned(testMount, "d/f"); n != tk.Length {
			t.Errorf("%d bytes are pinned after a read of %s", n, tag)
		}
	}
}

func TestLoadRestoresOnlyWhatIsCurrent(t *testing.T) {
	r := newRig(t, rigOptions{})
	back, replaced := r.store.put("back", "v1", 1000), r.store.put("replaced", "v1", 1000)
	task := openTask(t, "J", []string{"J"}, back, replaced)
	runTask(t, r.client(), task)
	r.tier.MarkOutdated(back.FileID)
	r.tier.MarkOutdated(replaced.FileID)
	r.store.put("replaced", "v2", 1000)
	results := runTask(t, r.client(), task)
	wantResult(t, results[1], errs.Unknown, "")
	wantResult(t, results[2], errs.Stale, "")
	if r.tier.IsOutdated(back.FileID) || !r.tier.IsOutdated(replaced.FileID) {
		t.Errorf("outdated: back %t, replaced %t", r.tier.IsOutdated(back.FileID), r.tier.IsOutdated(replaced.FileID))
	}
}
