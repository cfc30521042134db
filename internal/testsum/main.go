// Command testsum runs `go test` and prints what a reader of a CI log needs: go test's
// line for each package as it ends, the whole output of what failed, where the time
// went, each skip with its reason, the command that repeats each failure, the first
// lines of each failure again, and sums.
//
//	testsum [-changed COMMIT] [-plain PROGRAM] PACKAGE... [-- FLAGS OF GO TEST]
//
// Under -race, tests that call testmode.Bulk run again without it. Tests that call
// testmode.Alone run after all others, one at a time. The run fails
// when a test does, and, under MILLRACE_REQUIRE=all, when one is skipped. MILLRACE_REPEAT
// is the command that makes this run again, given PKG and TEST_FLAGS.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"millrace/internal/testmode"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "testsum:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	var goFlags []string
	if i := slices.Index(args, "--"); i >= 0 {
		args, goFlags = args[:i], args[i+1:]
	}
	flags := flag.NewFlagSet("testsum", flag.ContinueOnError)
	flags.SetOutput(stderr)
	base := flags.String("changed", "", "run the tests that were added or edited since this `commit`, in place of packages")
	plain := flags.String("plain", "", "the `program` millrace without the race detector, for tests that call testmode.Bulk")
	if err := flags.Parse(args); err != nil {
		return err
	}
	first := slices.Concat(flags.Args(), goFlags)
	if *base != "" {
		changed, err := changedTests(ctx, *base)
		if err != nil {
			return err
		}
		fmt.Fprintf(stdout, "%d tests were added or edited since %s\n", len(changed), *base)
		if len(changed) == 0 {
			return nil
		}
		first = only(changed, goFlags)
	}

	s := newSummary(stdout, cmp.Or(os.Getenv("MILLRACE_REPEAT"), "make test"))
	const crowded = testmode.CrowdedEnv + "=yes"
	err := goTest(ctx, first, s, stderr, crowded)
	if bulk := s.bulk; len(bulk) > 0 && ctx.Err() == nil {
		fmt.Fprintln(stdout, "tests at their full size, without the race detector:")
		s.repeat += " RACE="
		err = errors.Join(err, goTest(ctx, append(only(bulk, goFlags), "-race=false"), s, stderr, crowded, "CGO_ENABLED=0", "MILLRACE_BINARY="+*plain))
		s.repeat = strings.TrimSuffix(s.repeat, " RACE=")
	}
	if alone := s.alone; len(alone) > 0 && ctx.Err() == nil {
		fmt.Fprintln(stdout, "tests that run alone:")
		err = errors.Join(err, goTest(ctx, append(only(alone, goFlags), "-p=1", "-parallel=1"), s, stderr, testmode.CrowdedEnv+"="))
	}
	s.print()
	required := strings.FieldsFunc(os.Getenv("MILLRACE_REQUIRE"), func(r rune) bool { return r == ',' || r == ' ' })
	switch {
	case s.failed > 0:
		return errors.Join(errors.New("tests failed"), err)
	case len(s.skips) > 0 && slices.Contains(required, "all"):
		return errors.Join(errors.New("tests were skipped, which MILLRACE_REQUIRE=all forbids"), err)
	}
	return err
}

// only returns the arguments of go test that run these tests.
func only(tests []test, goFlags []string) []string {
	var packages, names []string
	for _, t := range tests {
		packages, names = append(packages, t.pkg), append(names, t.name)
	}
	slices.Sort(packages)
	slices.Sort(names)
	return slices.Concat(slices.Compact(packages), goFlags, []string{"-run=^(" + strings.Join(slices.Compact(names), "|") + ")$"})
}

// goTest runs go test once, and adds its events to s.
func goTest(ctx context.Context, args []string, s *summary, stderr io.Writer, env ...string) error {
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-json"}, args...)...)
	cmd.Env = append(cmd.Environ(), env...)
	// The program takes SIGHUP differently in a terminal, so the tests get none.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.Stderr = stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := s.readAll(out)
	if readErr != nil {
		_, _ = io.Copy(io.Discard, out) // let go test end; the first error is the one to tell
	}
	return errors.Join(readErr, cmd.Wait())
}

// event is a line of `go test -json`; see `go doc test2json`.
type event struct {
	Action  string  `json:"Action"`
	Package string  `json:"Package"` // none in the events of builds
	Test    string  `json:"Test"`    // none in the events of whole packages
	Output  string  `json:"Output"`
	Elapsed float64 `json:"Elapsed"` // seconds
}

// decode calls use for each event in r.
func decode(r io.Reader, use func(event)) error {
	d := json.NewDecoder(r)
	for {
		var e event
		err := d.Decode(&e)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the events of go test: %w", err)
		}
		use(e)
	}
}
