// Package health owns the checks of a cluster that `millrace doctor` prints and the console
// shows. They run on the calling host, with the caller's rights.
//
// Invariants:
//   - A check changes nothing, and each network call has a deadline.
//   - Every warning and every problem says what to do.
package health

import (
	"fmt"
	"strings"
)

// The states of a finding.
const (
	OK      = "ok"
	Warning = "warning" // works, but not as well as it could
	Problem = "problem" // does not work
)

// Finding is what one check found.
type Finding struct {
	State  string `json:"state"` // "ok", "warning" or "problem"
	Check  string `json:"check"` // what was examined
	Detail string `json:"detail"`
	Advice string `json:"advice"` // what to do; empty when all is well
}

// Findings are collected in the order of the checks.
type Findings []Finding

// OK adds that all is well.
func (f *Findings) OK(check, format string, args ...any) {
	f.Add(OK, check, fmt.Sprintf(format, args...), "")
}

// Warn adds a warning.
func (f *Findings) Warn(check, detail, advice string) { f.Add(Warning, check, detail, advice) }

// Problem adds a problem.
func (f *Findings) Problem(check, detail, advice string) { f.Add(Problem, check, detail, advice) }

// Add adds a finding, whose detail it makes one line.
func (f *Findings) Add(state, check, detail, advice string) {
	detail = strings.ReplaceAll(strings.TrimSpace(detail), "\n", "; ") // joined errors have several
	*f = append(*f, Finding{state, check, detail, advice})
}
