package loadjob

import (
	"errors"
	"strings"

	"millrace/internal/errs"
)

// Failure is a name that is not in the cache at the end of a job, and why.
type Failure struct {
	// Path is in the namespace. That of a name that was left out need not be a
	// valid one.
	Path string
	Err  error
	// Place is the number of its file among those that a Tracker was given, from 1. A
	// name that cannot be listed has that of the next file, a file that did not stay 0.
	Place uint64
}

// LeftOut reports whether the name has no place in a tree of files. Nobody can
// load it, so that it is no failure of the job and not in its sums.
func (f Failure) LeftOut() bool { return errs.KindOf(f.Err) == errs.Unsupported }

// AsFailure keeps an error from being taken for a name that is only left out.
func AsFailure(err error) error {
	if (Failure{Err: err}).LeftOut() {
		return errors.New(err.Error())
	}
	return err
}

// Reason returns what went wrong, without the path.
func (f Failure) Reason() string {
	text := f.Err.Error()
	for {
		// Each layer says what it did to what; below a mount that is a shorter path.
		head, cause, ok := strings.Cut(text, ": ")
		_, name, _ := strings.Cut(head, " ")
		if !ok || name == "" || !strings.HasSuffix(f.Path, name) {
			return text
		}
		text = cause
	}
}

func (f Failure) String() string { return f.Path + ": " + f.Reason() }
