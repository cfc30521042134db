package cluster

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/hosts"
)

// apartVariable is set in the process that ranApart starts.
const apartVariable = "MILLRACE_TEST_APART"

// ranApart runs the test in a process of its own, in parallel with others. It returns false in that process.
//
// It is for tests that make a hosts.Network, of which a process can have one, and for those that have
// files open while their mount hangs or is replaced: a process that another test starts would inherit
// them, and wait at its exec for their close.
func ranApart(t *testing.T) bool {
	t.Helper()
	if os.Getenv(apartVariable) != "" {
		return false
	}
	t.Parallel()
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	if run := flag.Lookup("test.run").Value.String(); !strings.Contains(run, "|") && strings.Count(run, "/") >= len(levels) {
		levels = append(levels, strings.Split(run, "/")[len(levels):]...)
	}
	args := []string{"-test.run=" + strings.Join(levels, "/"), "-test.v"}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") || f.Name == "test.short" || f.Name == "test.timeout" {
			args = append(args, fmt.Sprint("-", f.Name, "=", f.Value))
		}
	})
	cmd, err := hosts.Again(t.Context(), args...)
	must.OK(t, err)
	out, err := os.Create(t.TempDir() + "/output") // a pipe would stay open in what a failed test leaves behind
	must.OK(t, err)
	defer out.Close()
	cmd.Env = append(os.Environ(), apartVariable+"=1", "MILLRACE_BINARY="+binary, fmt.Sprint("MILLRACE_SEED=", testmode.Seed(t)))
	cmd.Stdout, cmd.Stderr = out, out
	p, err := child.Start(cmd)
	must.OK(t, err)
	failure := p.Err()
	said, err := os.ReadFile(out.Name())
	must.OK(t, err)
	if t.Logf("%s", said); failure == nil && strings.Contains(string(said), "--- SKIP: "+t.Name()+" (") {
		t.SkipNow()
	} else if failure != nil || !strings.Contains(string(said), "--- PASS: "+t.Name()+" (") {
		t.Errorf("it has not passed in its own process: %v", failure)
	}
	return true
}

// runApart is t.Run with ranApart. What the test does before is repeated in that process.
func runApart(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		if !ranApart(t) {
			test(t)
		}
	})
}
