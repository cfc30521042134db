// Package builds knows which program each member of the cluster runs: it checks what members
// announce, decides whether a build may take part, and remembers the last announcements.
package builds

import (
	"fmt"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
)

// maxFeatures bounds what a member may announce.
const maxFeatures = 1000

// Check bounds an announced build, which is kept in memory and on disk.
func Check(op, id string, b *api.Build) error {
	if len(b.GetVersion()) > convert.MaxIDLength || len(b.GetFeatures()) > maxFeatures {
		return errs.E(errs.Invalid, op, id, fmt.Errorf("a version of %d bytes with %d features, at most %d and %d are allowed",
			len(b.GetVersion()), len(b.GetFeatures()), convert.MaxIDLength, maxFeatures))
	}
	if slices.ContainsFunc(b.GetFeatures(), func(name string) bool { return len(name) > convert.MaxIDLength }) {
		return errs.E(errs.Invalid, op, id, fmt.Errorf("the name of a feature has more than %d bytes", convert.MaxIDLength))
	}
	return nil
}

// Describe names a build for an error message.
func Describe(b *api.Build) string {
	if b.GetVersion() == "" {
		return "an earlier version"
	}
	return "version " + b.GetVersion()
}

// MayServe refuses a worker of a build that lacks a feature which all workers
// must know. The worker says so in its log, and asks again.
func MayServe(st *fsm.State, id string, b *api.Build) error {
	for _, f := range st.Features {
		if f.Workers && !slices.Contains(b.GetFeatures(), f.Name) {
			return errs.E(errs.Unsupported, "let in worker", id, fmt.Errorf("it runs %s, which lacks the feature %s that this cluster uses", Describe(b), f.Name)).
				WithHint("upgrade it")
		}
	}
	return nil
}

// MayReplicate returns why a master of a build could not read the group's state; nil if it can.
func MayReplicate(st *fsm.State, b *api.Build) error {
	for _, f := range st.Features {
		if !slices.Contains(b.GetFeatures(), f.Name) {
			return fmt.Errorf("it runs %s, which lacks the feature %s that this cluster uses", Describe(b), f.Name)
		}
	}
	return nil
}
