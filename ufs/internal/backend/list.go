package backend

import (
	"errors"
	"iter"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
)

// errStop unwinds a listing whose consumer has stopped.
var errStop = errors.New("stop")

// List turns run into the result of ufs.Store.List. run passes each entry to emit, and must
// return the error of emit at once.
func List(run func(emit func(ufs.Info) error) error) iter.Seq2[ufs.Info, error] {
	return func(yield func(ufs.Info, error) bool) {
		err := run(func(info ufs.Info) error {
			if !yield(info, nil) {
				return errStop
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStop) {
			yield(ufs.Info{}, err)
		}
	}
}

// LeaveOut reports a name that a file system's listing cannot show; see
// ufs.ListOptions.LeftOut. It returns nil if the listing goes on.
func LeaveOut(opts *ufs.ListOptions, path string, err error) error {
	switch {
	case opts.LeftOut == nil && !errors.Is(err, errs.Unsupported):
		return err
	case opts.LeftOut != nil && (path != opts.After || !opts.Recursive):
		opts.LeftOut(ufs.LeftOut{Path: path, Err: err})
	}
	return nil
}

// Bound is where the listing of one directory starts: after Key, or at it if Inclusive.
// A key is a name, with a trailing slash for a directory.
type Bound struct {
	Key       string
	Inclusive bool
}

// Skips reports whether a key lies before the start.
func (b Bound) Skips(key string) bool { return key < b.Key || (key == b.Key && !b.Inclusive) }

// Start returns where opts.After resumes the listing of dir: after a file, or at the
// subdirectory that contains opts.After. It returns false if all of dir is skipped.
func Start(opts *ufs.ListOptions, dir string) (Bound, bool) {
	all := Bound{Inclusive: true}
	if opts.After == "" {
		return all, true
	}
	prefix := ufs.Join(dir, "")
	rest, in := strings.CutPrefix(opts.After, prefix)
	if !in {
		return all, opts.After < prefix
	}
	if name, below, isDir := strings.Cut(rest, "/"); isDir {
		return Bound{Key: name + "/", Inclusive: opts.Recursive || below != ""}, true
	}
	return Bound{Key: rest}, true
}
