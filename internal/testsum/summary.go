package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"millrace/internal/testmode"
)

// openingLines is how many lines of a failed test are repeated at the end. The cause is
// mostly among the first, and the logs of servers follow it.
const openingLines = 6

// rapidSeed finds the seed in the report of a property that failed.
var rapidSeed = regexp.MustCompile(`-rapid\.seed=\d+`)

// test names a test, or a package's own output when name is empty.
type test struct{ pkg, name string }

// top returns the top-level test that t is, or is part of.
func (t test) top() test {
	name, _, _ := strings.Cut(t.name, "/")
	return test{t.pkg, name}
}

// summary turns events into a report.
type summary struct {
	w      io.Writer
	repeat string            // the command that makes this run again
	output map[test][]string // of what has not ended
	skips  []string
	causes []string // for each failed test, how its output begins
	again  []string // the commands that repeat the failures
	alone  []test   // postponed by testmode.Alone
	bulk   []test   // to be run again for testmode.Bulk
	times  times

	passed, failed, long int
}

func newSummary(w io.Writer, repeat string) *summary {
	return &summary{w: w, repeat: repeat, output: map[test][]string{}, times: times{}}
}

func (s *summary) readAll(r io.Reader) error { return decode(r, s.add) }

func (s *summary) add(e event) {
	t := test{e.Package, e.Test}
	switch e.Action {
	case "build-output":
		fmt.Fprint(s.w, e.Output)
	case "build-fail":
		s.failed++
	case "output":
		if e.Test == "" && isPackageLine(e.Output) {
			fmt.Fprint(s.w, e.Output)
			return
		}
		if strings.Contains(e.Output, testmode.BulkMark) {
			s.bulk = append(s.bulk, t.top())
			return
		}
		s.output[t] = append(s.output[t], e.Output)
	case "pass", "skip", "fail":
		if t == t.top() {
			s.times[t] += e.Elapsed
		}
		if e.Test == "" {
			s.endPackage(t, e.Action == "fail")
		} else {
			s.endTest(t, e.Action)
		}
	}
}

func (s *summary) endTest(t test, action string) {
	switch action {
	case "pass":
		s.passed++
	case "skip":
		switch reason := strings.Join(ownLines(s.output[t]), " "); {
		case strings.Contains(reason, testmode.LongMark):
			s.long++
		case strings.Contains(reason, testmode.AloneMark):
			s.alone = append(s.alone, t.top())
		default:
			s.skips = append(s.skips, fmt.Sprintf("%s %s: %s", t.pkg, t.name, reason))
		}
	case "fail":
		s.failed++
		s.flush(t)
		s.noteRepeat(t)
		if said := ownLines(s.output[t]); len(said) > 0 {
			s.causes = append(s.causes, fmt.Sprintf("%s %s: %s", t.pkg, t.name, strings.Join(said[:min(len(said), openingLines)], "\n\t")))
		}
	}
	delete(s.output, t)
}

// endPackage prints, for a package that failed, what its unfinished tests and
// the package itself wrote: a panic, a data race, a time-out.
func (s *summary) endPackage(p test, failed bool) {
	byName := func(a, b test) int { return cmp.Compare(a.name, b.name) }
	for _, t := range slices.SortedFunc(maps.Keys(s.output), byName) {
		if t.pkg != p.pkg {
			continue
		}
		if failed {
			if t.name != "" {
				s.failed++
				s.noteRepeat(t)
			}
			s.flush(t)
			s.notePanic(t)
		}
		delete(s.output, t)
	}
	// A package may fail without a test that does, as in TestMain.
	if failed && !slices.ContainsFunc(s.again, func(c string) bool { return strings.Contains(c+" ", " PKG="+p.pkg+" ") }) {
		s.failed = max(s.failed, 1)
		s.noteRepeat(p)
	}
}

// notePanic records why the program of a package has ended before its tests, if t's output tells.
func (s *summary) notePanic(t test) {
	for _, line := range s.output[t] {
		if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
			s.causes = append(s.causes, t.pkg+": "+strings.TrimSpace(line))
			return
		}
	}
}

// noteRepeat records the command that repeats a failed test or package.
func (s *summary) noteRepeat(t test) {
	command := s.repeat + " PKG=" + t.pkg
	if t.name != "" {
		flags := fmt.Sprintf(`-run "^%s\b"`, t.top().name) // make would take a $ for its own
		if seed := rapidSeed.FindString(strings.Join(s.output[t], "")); seed != "" {
			flags += " " + seed
		}
		command += fmt.Sprintf(` TEST_FLAGS='%s'`, flags)
	}
	if !slices.Contains(s.again, command) {
		s.again = append(s.again, command)
	}
}

func (s *summary) flush(t test) {
	for _, line := range s.output[t] {
		fmt.Fprint(s.w, line)
	}
}

func (s *summary) print() {
	s.times.print(s.w)
	slices.Sort(s.skips)
	for _, line := range s.skips {
		fmt.Fprintln(s.w, "SKIP", line)
	}
	for _, command := range s.again {
		fmt.Fprintln(s.w, "REPEAT", command)
	}
	for _, cause := range s.causes { // last, since often only the end of a log is kept
		fmt.Fprintln(s.w, "FAILED", cause)
	}
	if s.long > 0 {
		fmt.Fprintf(s.w, "%d long tests are left to make test-full\n", s.long)
	}
	fmt.Fprintf(s.w, "%d passed, %d failed, %d skipped\n", s.passed, s.failed, len(s.skips))
}

// isPackageLine reports whether line is one of go test's lines about a whole
// package.
func isPackageLine(line string) bool {
	for _, prefix := range []string{"ok  \t", "FAIL\t", "?   \t", "---\t"} {
		if strings.HasPrefix(line, prefix) {
			return true
		}
	}
	return false
}

// ownLines returns what a test wrote, without the lines of the framework.
func ownLines(output []string) (lines []string) {
	for _, line := range output {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "=== ") || strings.HasPrefix(line, "--- ") {
			continue
		}
		lines = append(lines, line)
	}
	return lines
}
