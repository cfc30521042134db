package fsm

import (
	"errors"
	"fmt"
	"slices"

	"millrace/internal/errs"
	"millrace/internal/feature"
)

// The formats of the file. A build that reads the first one only refuses a file
// of the second, which says what a build must know to read it.
const (
	formatFirst    = 1 // no feature was used
	formatFeatures = 2 // those in meta.Features were
)

// UsedFeature is a feature that every master must know from now on, since the
// state or the log may hold what it brings.
type UsedFeature struct {
	Name string `json:"name"`
	// Version is that of the leader which used it first.
	Version string `json:"version,omitempty"`
	// Workers says that every worker must know it too.
	Workers bool `json:"workers,omitempty"`
}

// Uses reports whether a feature was used.
func (s *State) Uses(name string) bool {
	return slices.ContainsFunc(s.Features, func(f UsedFeature) bool { return f.Name == name })
}

// useFeature records the first use of a feature. Later ones change nothing.
func useFeature(s *State, _ writer, _ uint64, c *UsedFeature) Result {
	if !s.Uses(c.Name) {
		s.Features = append(slices.Clip(s.Features), *c)
	}
	return Result{}
}

// format returns that of a file which holds s.
func (s *State) format() int {
	if len(s.Features) > 0 {
		return formatFeatures
	}
	return formatFirst
}

// readable returns nil if this build understands the file that m is of.
func (m *meta) readable() error {
	if m.Format != formatFirst && m.Format != formatFeatures {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("it has format %d, this release reads formats %d and %d", m.Format, formatFirst, formatFeatures)).
			WithHint("use the release that wrote it, or another data directory")
	}
	var found []error
	for _, f := range m.Features {
		found = append(found, f.known())
	}
	return errors.Join(found...)
}

// known returns nil if this build has the feature.
func (f *UsedFeature) known() error {
	if _, ok := feature.Find(f.Name); ok {
		return nil
	}
	by := ""
	if f.Version != "" {
		by = ", as version " + f.Version + " does"
	}
	return errs.E(errs.Invalid, "", "", fmt.Errorf("the cluster has used the feature %s, which this release lacks", f.Name)).
		WithHint("use a release that has it" + by)
}
