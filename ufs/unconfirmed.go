package ufs

import "errors"

// ErrUnconfirmed is in the error of a change that may have been made all the same, or may
// yet be made by a request that is still on its way.
var ErrUnconfirmed = errors.New("it is not known whether the under-store made the change")
