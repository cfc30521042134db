// Package bounds checks that a configuration value is in its range. Its errors are
// errs.Invalid and begin with the key, so that they can be traced to a line of the file.
package bounds

import (
	"cmp"
	"fmt"

	"millrace/internal/errs"
)

// Between returns an error unless least <= v <= most. NaN is in no range.
func Between[T cmp.Ordered](key string, v, least, most T) error {
	if v >= least && v <= most {
		return nil
	}
	return errs.E(errs.Invalid, "", key, fmt.Errorf("%v: want %v to %v", v, least, most))
}

// AtLeast returns an error unless v >= least.
func AtLeast[T cmp.Ordered](key string, v, least T) error {
	if v >= least {
		return nil
	}
	return errs.E(errs.Invalid, "", key, fmt.Errorf("%v: want %v or more", v, least))
}
