package locktable

import (
	"cmp"
	"errors"

	"millrace/internal/filelock"
)

// CommitTimeoutError is the error of a Descriptor's commit that goes on in the background. Its lock stays
// until that has ended, or it could overwrite what the next holder writes.
type CommitTimeoutError struct {
	// Again waits for the commit once more, also after its file was closed.
	Again func() error
}

func (*CommitTimeoutError) Error() string { return "the commit before an unlock has timed out" }

// lateUnlock is an unlock that waits for such a commit.
type lateUnlock struct {
	commit *CommitTimeoutError
	left   filelock.Set
}

// free leaves the holder with some ranges, now or later, after a commit with that outcome. The caller has the turn.
func (h *holder) free(left filelock.Set, outcome error) {
	commit, late := errors.AsType[*CommitTimeoutError](outcome)
	t := h.file.t
	t.mu.Lock()
	h.late = &lateUnlock{commit, left}
	if h.file.record(); late { // from here on, a crash completes the unlock
		t.unsure[h] = struct{}{}
	} else {
		h.late = nil
	}
	if t.mu.Unlock(); !late {
		h.shrink(left)
	}
}

// finishUnlock fails if the holder's unlock is still late. The caller has the turn.
func (h *holder) finishUnlock() error {
	if h.free(h.late.left, h.late.commit.Again()); h.late != nil {
		return h.late.commit
	}
	return nil
}

// finishUnlocks comes before a lock is granted. The caller has the turn.
func (f *File) finishUnlocks() (err error) {
	for _, h := range f.matching(func(h *holder) bool { return h.late != nil }) {
		err = cmp.Or(err, h.finishUnlock())
	}
	return err
}
