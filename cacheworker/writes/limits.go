package writes

import (
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

// MaxDrafts bounds the drafts that the users of a service share. It is more than one client can have.
const MaxDrafts = 1 << 15

// TooManyDrafts is the error for a user who gets no more of MaxDrafts.
func TooManyDrafts(user string, held int) error {
	return errs.Errorf(errs.NoSpace, "the worker has too many files open for writing, %d of them for %s", held, user).WithHint("close some")
}

// limits count the drafts of each user. Those that the last run has left are nobody's.
type limits struct {
	drafts *fairshare.Slots
	onDisk *fairshare.Slots // of those, the ones that keep files open
}

func newLimits() limits {
	return limits{drafts: fairshare.New(MaxDrafts), onDisk: fairshare.Descriptors(MaxDrafts)}
}

// admit returns the share of a new draft.
func (l limits) admit(user string) (*share, error) {
	if !l.drafts.TryAcquire(user) {
		return nil, TooManyDrafts(user, l.drafts.Held(user))
	}
	return &share{of: l, user: user}, nil
}

// share is what one draft takes of the limits. Nil takes nothing.
type share struct {
	of     limits
	user   string
	onDisk bool
}

// useDisk comes before the draft's files are made.
func (s *share) useDisk() error {
	if s == nil || s.onDisk {
		return nil
	}
	if s.onDisk = s.of.onDisk.TryAcquire(s.user); s.onDisk {
		return nil
	}
	return errs.Errorf(errs.NoSpace, "the worker is short of descriptors for the files that are being written, %d of them for %s", s.of.onDisk.Held(s.user), s.user).
		WithHint("close some, or raise the worker's ulimit -n")
}

func (s *share) release() {
	if s == nil {
		return
	}
	if s.of.drafts.Release(s.user); s.onDisk {
		s.of.onDisk.Release(s.user)
	}
}
