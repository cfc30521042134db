// Package damage says what damage to a master's files is, and finds it below the level of records:
// in the pages of a bbolt file (pages.go), and in small JSON files (json.go). It also keeps the record of
// the last damage, and of the rebuild that follows (journal.go).
//
// Invariants:
//   - An Error says that bytes are not those that were written. A disk that refuses a read, a file
//     of a later release and a defect of Millrace give other errors.
//   - No content of a file makes a check panic, loop, or allocate more than the file's size.
package damage

import (
	"errors"
	"fmt"
	"runtime/debug"

	"millrace/internal/errs"
)

// Error is damage to one file. It is errs.Corrupt.
type Error struct {
	Path, What string
}

// Errorf returns an *Error.
func Errorf(path, format string, args ...any) error {
	return &Error{Path: path, What: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Path + " is damaged: " + e.What }

// Unwrap gives the error its kind.
func (*Error) Unwrap() error { return errs.Corrupt }

// In returns the damage that an error is about, or nil.
func In(err error) *Error {
	found, _ := errors.AsType[*Error](err)
	return found
}

// Guard calls use, and returns its panic as damage. bbolt panics on a page that makes no sense, and
// follows any pointer in it. So use must do nothing but call bbolt and read what that returns.
func Guard(path string, use func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = Errorf(path, "a page cannot be used: %v", cause)
		}
	}()
	return use()
}
