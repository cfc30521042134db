package client

import (
	"errors"
	"fmt"
	"testing"

	"millrace/internal/errs"
)

// TestErrorKinds: every kind that an error can have has a name outside of this
// module, and finds the errors of its kind alone.
func TestErrorKinds(t *testing.T) {
	exported := []error{
		ErrNotFound, ErrPermission, ErrStale, ErrInvalid, ErrExists, ErrNotDir, ErrIsDir, ErrNotEmpty, ErrNoSpace, ErrNotLeader,
		ErrCorrupt, ErrUnavailable, ErrThrottled, ErrTimeout, ErrCanceled, ErrUnsupported, ErrReadOnly, ErrNotCached, ErrBusy, ErrInternal,
		ErrCrossStore, ErrIncompatible, ErrArchived,
	}
	kinds := 0
	for kind := errs.Unknown + 1; kind.String() != errs.Unknown.String(); kind++ {
		kinds++
		err := fmt.Errorf("load the model: %w", errs.E(kind, "read", "/a", errors.New("why")))
		found := 0
		for _, e := range exported {
			if errors.Is(err, e) {
				found++
			}
		}
		want := 1
		if kind == errs.Archived { // and ErrUnsupported
			want = 2
		}
		if found != want {
			t.Errorf("an error of the kind %q is of %d exported kinds, want %d", kind, found, want)
		}
	}
	if kinds != len(exported) {
		t.Errorf("%d kinds are exported, and there are %d", len(exported), kinds)
	}
}
