package local

import (
	"cmp"

	"millrace/internal/errs"
)

// kindOf translates the kind of an error into the protocol's word.
func kindOf(err error) string {
	words := map[errs.Kind]string{
		errs.NotFound:     "not_found",
		errs.Exists:       "exists",
		errs.IsDir:        "is_dir",
		errs.NotDir:       "not_dir",
		errs.NotEmpty:     "not_empty",
		errs.Stale:        "stale",
		errs.Invalid:      "invalid",
		errs.Unsupported:  "unsupported",
		errs.Archived:     "unsupported",
		errs.Permission:   "permission",
		errs.ReadOnly:     "read_only",
		errs.Unavailable:  "unavailable",
		errs.NotLeader:    "unavailable",
		errs.NotCached:    "unavailable",
		errs.Canceled:     "unavailable", // the gateway is shutting down
		errs.Incompatible: "unavailable",
		errs.Throttled:    "throttled",
		errs.Timeout:      "timeout",
		errs.Busy:         "busy",
		errs.NoSpace:      "no_space",
		errs.Corrupt:      "corrupt",
		errs.CrossStore:   "cross_store",
	}
	return cmp.Or(words[errs.KindOf(err)], "internal")
}
