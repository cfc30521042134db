// Package doctor runs the checks of `millrace doctor`: of the configuration, this host, the
// cluster and the mounts. The checks of the cluster itself are those of gateway/health, which
// the web console shows too.
//
// It prints nothing. A check that fails becomes a finding with advice and does not stop the
// others. What only another user could check is reported as "not checked", not as a problem.
package doctor

import (
	"context"
	"errors"
	"os"
	"slices"

	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/config"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
)

// Input is what the checks start from.
type Input struct {
	// Settings, Loaded and SettingsErr are the results of launch.Load. After an error, the
	// checks use the default settings.
	Settings    *launch.Settings
	Loaded      *config.Loaded
	SettingsErr error

	DataDirs []string // further data directories, in which to look for local processes
	Environ  launch.Environ
	Version  string // of this program
}

// Run runs all checks and returns their findings.
func Run(ctx context.Context, in Input) health.Findings {
	if in.SettingsErr != nil {
		in.Settings = launch.DefaultSettings()
	}
	x := &exam{Input: in, uid: os.Geteuid()}
	configuration, host, cluster, mounts := &section{exam: x}, &section{exam: x}, &section{exam: x}, &section{exam: x}

	configuration.checkConfiguration(ctx)
	// The cluster comes before the host, because it knows which cache directories are in use.
	cluster.checkSecurity()
	workers := cluster.checkCluster(ctx)

	places, err := fuse.Places()
	host.checkMounting(places)
	host.checkOpenFiles(host.checkCaches(ctx, workers))
	host.checkSharedMemory()
	if err != nil {
		mounts.Problem("mounts", err.Error(), "")
	} else {
		mounts.checkMounts(ctx, places)
	}
	return slices.Concat(configuration.Findings, host.Findings, cluster.Findings, mounts.Findings)
}

// Worst returns the most severe state of the findings.
func Worst(findings health.Findings) string {
	worst := health.OK
	for _, f := range findings {
		if f.State == health.Problem || worst == health.OK {
			worst = f.State
		}
	}
	return worst
}

// exam is what all checks of one run share.
type exam struct {
	Input

	uid          int
	mastersGiven bool               // set by checkConfiguration
	security     security.Transport // set by checkSecurity
}

// section collects the findings of one part of the report.
type section struct {
	*exam
	health.Findings
}

func (s *section) checkConfiguration(ctx context.Context) {
	if s.SettingsErr != nil {
		s.Problem("configuration", s.SettingsErr.Error(), "correct it; millrace config check FILE lists all errors")
		return
	}
	s.mastersGiven = s.Loaded.Origin("cluster.masters") != ""
	changed := 0
	for _, k := range s.Loaded.Keys() {
		if s.Loaded.Origin(k.Path) != "" {
			changed++
		}
	}
	s.OK("configuration", "valid; keys that are not at their defaults: %d", changed)
	if err := s.Settings.Doubts(ctx); err != nil {
		s.Warn("this host's configuration", err.Error(), "install this host's configuration, or correct this one")
	}
}

// hintOf returns the hint of an error, or otherwise if it has none.
func hintOf(err error, otherwise string) string {
	if named, ok := errors.AsType[*errs.Error](err); ok && named.Hint != "" {
		return named.Hint
	}
	return otherwise
}
