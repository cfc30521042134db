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
		ErrCrossStore, ErrIncompatible,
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
		if found != 1 {
			t.Errorf("an error of the kind %q is of %d exported kinds, want 1", kind, found)
		}
	}
	if kinds != len(exported) {
		t.Errorf("%d kinds are exported, and there are %d", len(exported), kinds)
	}
}
