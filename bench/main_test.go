package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/bench/score"
	"millrace/bench/suite"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// asProgram makes the test binary the benchmark itself.
const asProgram = "MILLRACE_TEST_BENCH"

var millrace string

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
	}
	os.Exit(testenv.WithProgram(func(binary string) int {
		millrace = binary
		return m.Run()
	}))
}

// smallest returns the command of a benchmark at its smallest, and its directories. Nothing may
// be left there when the test ends.
func smallest(t *testing.T, args ...string) (_ *exec.Cmd, dirs []string) {
	t.Helper()
	testenv.Require(t, testenv.Namespaces, testenv.Fuse, testenv.S3Server, testenv.Tmpfs)
	for _, parent := range []string{"", testenv.TmpfsDir} {
		dir, err := os.MkdirTemp(parent, "bench-") //nolint:usetesting // that is no tmpfs, and too long for sockets
		must.OK(t, err)
		t.Cleanup(func() {
			if !must.Poll(func() bool { return left(t, dir) == nil }) {
				t.Errorf("left:\n%s", strings.Join(left(t, dir), "\n"))
			}
			must.OK(t, os.RemoveAll(dir))
		})
		dirs = append(dirs, dir)
	}
	common := []string{"-millrace", millrace, "-runs", "1", "-scale", "0.002", "-peers=false", "-dir", dirs[0], "-memory", dirs[1], "-json", ""}
	for _, timer := range testmode.Env() {
		if !slices.Contains(args, "repair") { // that waits for a worker's timeout
			common = append(common, "-env", timer)
		}
	}
	cmd := exec.Command(os.Args[0], append(common, args...)...)
	cmd.Env = append(os.Environ(), asProgram+"=1", "PANDAS_PYTHON="+os.Getenv("MILLRACE_PYTHON"), "PYTHONPATH=../sdk/python/src")
	return cmd, dirs
}

func measure(t *testing.T, args ...string) *score.Results {
	t.Helper()
	file := filepath.Join(t.TempDir(), "out.json")
	cmd, _ := smallest(t, append(args, "-json", file)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("it ended with %v, and said:\n%s", err, out)
	}
	text, err := os.ReadFile(file)
	must.OK(t, err)
	var r report
	must.OK(t, json.Unmarshal(text, &r))
	return r.Suites[0]
}

func TestCostsAreCountedWhereTheyArise(t *testing.T) {
	testmode.Alone(t) // it syncs all disks
	const size = 8 << 20
	t.Setenv("MILLRACE_CONFIG", "/of/a/real/cluster")
	results := measure(t, "-suite", "cluster", "-only", "cat", "-systems", "one-host,no-worker,four-hosts", "-big", "8MiB", "-host-rate", "32MiB", "-host-delay", "1ms")
	for i, remote := range []bool{false, true, true} {
		s := results.Series[i].Samples[0]
		var sent, written int64
		for w := range 4 {
			sent, written = sent+s.Sent[fmt.Sprint("worker-", w)], written+s.Processes[fmt.Sprint("worker-", w)].Written
		}
		mount := s.Processes["mount-0"]
		for want, holds := range map[string]bool{
			"the bucket sends the file":       s.Bucket[score.Fetched] >= size && s.Bucket[score.Gets] > 0,
			"workers send it, if remote":      sent >= size == remote && s.Sent["mount-0"] < size/2,
			"the link limits a remote reader": !remote || s.Seconds >= 0.25,
			"workers write, the mount not":    (written > 0 || testenv.PageCache.Missing() != nil) && mount.Written < size/2,
			"the mount's CPU is ours":         mount.CPU > 0 && !mount.External,
			"that of the S3 server is not":    s.Processes["s3"].CPU > 0 && s.Processes["s3"].External,
		} {
			if !holds {
				t.Errorf("%s: want that %s: %+v", results.Series[i].System, want, s)
			}
		}
	}
}

// Every row runs, and every target names series that exist. Hadoop's rows would take minutes.
func TestEveryTargetIsMeasured(t *testing.T) {
	testmode.Long(t)
	testmode.Alone(t)
	testenv.Require(t, testenv.Passthrough, testenv.Released)
	testenv.Python(t)
	ofPeer := regexp.MustCompile("peer|" + strings.Join(suite.Names(system.Peers()), "|"))
	var suites errgroup.Group // t.Parallel does nothing for a test that is alone
	suites.SetLimit(4)
	defer func() { must.OK(t, suites.Wait()) }()
	check := func(name string, rows ...string) {
		suites.Go(func() error {
			t.Run(name, func(t *testing.T) {
				if name == "training" {
					testenv.RequireCommand(t, work.TorchPython(), "-c", "import safetensors, torch")
				}
				for _, f := range measure(t, "-suite", name, "-only", strings.Join(rows, ",")).Findings {
					if f.Verdict == score.NotMeasured && !ofPeer.MatchString(f.What) {
						t.Errorf("%+v", f)
					}
				}
			})
			return nil
		})
	}
	check("native", "repair")
	for _, s := range suite.All(suite.Sizes{}) {
		var rows []string
		for _, row := range s.Rows {
			if row.Fetch == nil && row.Name != "repair" {
				rows = append(rows, row.Name)
			}
		}
		if rows != nil {
			check(s.Name, rows...)
		}
	}
}

func TestNothingIsLeftAfterAnInterrupt(t *testing.T) {
	testmode.Long(t)
	cmd, dirs := smallest(t, "-suite", "cluster", "-only", "cat", "-systems", "no-worker", "-big", "256MiB", "-host-rate", "2MiB")
	said := child.NewTail(8 << 10)
	cmd.Stderr = said
	bench, err := child.Start(cmd)
	must.OK(t, err)
	t.Cleanup(bench.Kill)
	must.Eventually(t, "a mount runs", func() bool { return strings.Contains(strings.Join(left(t, dirs...), "\n"), " mount --config ") })
	must.OK(t, syscall.Kill(bench.PID(), syscall.SIGINT))
	if err := bench.Err(); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(said.String(), "signal received") {
		t.Errorf("it ended with %v, want exit status 1; it said:\n%s", err, said)
	}
}

// left is what there is of a benchmark in these directories: files, mounts,
// and processes that have them in their command line.
func left(t *testing.T, dirs ...string) (all []string) {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	processes, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			all = append(all, filepath.Join(dir, e.Name()))
		}
		for line := range strings.Lines(string(mounts)) {
			if strings.Contains(line, " "+dir+"/") {
				all = append(all, "the mount "+line)
			}
		}
		for _, p := range processes {
			b, err := os.ReadFile(p)
			if err == nil && bytes.Contains(b, []byte(dir)) { // else it has ended
				all = append(all, "the process "+string(bytes.ReplaceAll(b, []byte{0}, []byte{' '})))
			}
		}
	}
	return all
}
