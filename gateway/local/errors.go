package local

import "millrace/internal/errs"

// kindOf translates the kind of an error into the protocol's word.
func kindOf(err error) string {
	switch errs.KindOf(err) {
	case errs.NotFound:
		return "not_found"
	case errs.Exists:
		return "exists"
	case errs.IsDir:
		return "is_dir"
	case errs.NotDir:
		return "not_dir"
	case errs.NotEmpty:
		return "not_empty"
	case errs.Stale:
		return "stale"
	case errs.Invalid:
		return "invalid"
	case errs.Unsupported:
		return "unsupported"
	case errs.Permission:
		return "permission"
	case errs.ReadOnly:
		return "read_only"
	case errs.Unavailable, errs.NotLeader, errs.NotCached, errs.Canceled: // canceled: the gateway ends
		return "unavailable"
	case errs.Throttled:
		return "throttled"
	case errs.Timeout:
		return "timeout"
	case errs.Busy:
		return "busy"
	case errs.NoSpace:
		return "no_space"
	case errs.Corrupt:
		return "corrupt"
	case errs.CrossStore:
		return "cross_store"
	default:
		return "internal"
	}
}
