// Package backend has what the kinds of under-store share: checks of arguments, the parsing
// of options, and the rules by which listings resume and skip entries.
package backend

import (
	"errors"
	"fmt"
	"strconv"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// The causes of errors with the kind errs.Invalid.
var (
	ErrPath   = errors.New(`the path has an empty component, "." or ".."`)
	ErrClosed = errors.New("the reader is closed")
)

// CheckExtent reports why e cannot be read from obj. The caller adds the kind and the path.
func CheckExtent(obj ufs.Object, e block.Extent) error {
	if e.IsEmpty() || e.Offset < 0 || e.End() > obj.Length || obj.Path == "" || obj.Tag == "" {
		return fmt.Errorf("extent %v of %d bytes, tag %q", e, obj.Length, obj.Tag)
	}
	return nil
}

// Unconfirmed adds ufs.ErrUnconfirmed to the failure of a change, and keeps its kind.
func Unconfirmed(err error) error {
	return errs.E(errs.KindOf(err), "", "", fmt.Errorf("%w: %w", ufs.ErrUnconfirmed, err))
}

// BoolOption stores the value of an option in to, if the option is set.
func BoolOption(options map[string]string, key string, to *bool) (err error) {
	if v := options[key]; v != "" {
		if *to, err = strconv.ParseBool(v); err != nil {
			return fmt.Errorf("option %s: want true or false, not %q", key, v)
		}
	}
	return nil
}

// CountOption is BoolOption for a number from 1 to most.
func CountOption(options map[string]string, key string, most int, to *int) (err error) {
	if v := options[key]; v != "" {
		if *to, err = strconv.Atoi(v); err != nil || *to < 1 || *to > most {
			return fmt.Errorf("option %s: want a number from 1 to %d, not %q", key, most, v)
		}
	}
	return nil
}

// Observer returns the observer of cfg, or one that does nothing.
func Observer(cfg ufs.Config) ufs.Observer {
	if cfg.Observer == nil {
		return nopObserver{}
	}
	return cfg.Observer
}

type nopObserver struct{}

func (nopObserver) Request(string)  {}
func (nopObserver) FileBytes(int64) {}
func (nopObserver) ListBytes(int64) {}
