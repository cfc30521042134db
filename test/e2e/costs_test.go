package e2e_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// costs are counts of calls to the leader, and of syncs.
type costs map[string]int

const (
	lookups, changes, commits, extents = "lookups", "changes", "commits", "calls for extents"
	socketCalls                        = "calls through a socket"
	logSyncs, otherSyncs               = "syncs of the log", "other syncs"
	checkpointSyncs                    = "syncs of the log's checkpoints"
)

var (
	callSeries = regexp.MustCompile(`\nmillrace_master_calls_total\{method="(.*?)",transport="(.*?)"\} (.*)`)
	syncCall   = regexp.MustCompile(`sync\w*\(\d+<([^>]*)>`)
)

// calls returns those that the master of `up` has had.
func (s *site) calls() costs {
	s.t.Helper()
	kinds := map[string]string{
		"TreeService/Lookup": lookups, "TreeService/ReadDir": lookups, "NamespaceService/Stat": lookups,
		"TreeService/Change":    changes,
		"SegmentService/Commit": commits, "SegmentService/Extents": extents,
	}
	var page string
	eventually(s.t, "the master's metrics", func() (err error) {
		page, err = s.up.role("master-0").Get(s.t.Context(), "/metrics")
		return err
	})
	all := costs{}
	for _, series := range callSeries.FindAllStringSubmatch(page, -1) {
		n, err := strconv.ParseFloat(series[3], 64)
		s.ok(err)
		if kind, ok := kinds[series[1]]; ok {
			if all[kind] += int(n); series[2] != "in-process" {
				all[socketCalls] += int(n)
			}
		}
	}
	if all[changes] == 0 {
		s.t.Fatalf("the calls are not counted:\n%s", page)
	}
	return all
}

// tracedSite is a site whose `up` runs under strace, which notes its syncs in a file.
type tracedSite struct {
	*site
	trace string
}

// straceSyncs returns the command that does so. Its filter spares all other calls a stop, which
// strace cannot do for a process that runs already. For a thread it does so only after one
// traced call, and each thread of Go begins with sigaltstack.
func straceSyncs(file string) []string {
	return []string{"strace", "-D", "-f", "--seccomp-bpf", "-y", "-o", file, "-e", "signal=none", "-e", "trace=fsync,fdatasync,syncfs,sigaltstack"}
}

// spent returns the calls and syncs so far.
func (s tracedSite) spent() costs {
	s.t.Helper()
	all := s.calls()
	text, err := os.ReadFile(s.trace)
	s.ok(err)
	for _, call := range syncCall.FindAllSubmatch(text, -1) {
		switch filepath.Base(string(call[1])) {
		case "raft.wal":
			all[logSyncs]++
		case "raft.db":
			all[checkpointSyncs]++
		default:
			all[otherSyncs]++
		}
	}
	return all
}

// costsAtMost requires that an operation on each of a number of files costs no more than want, and that
// each change is synced. What happens by time gets an allowance for each second.
func (s tracedSite) costsAtMost(what string, want costs, do func(name string) error) {
	s.t.Helper()
	const eachSecond = 20
	files := testmode.Size(50, 200)
	began, before := time.Now(), s.spent()
	for i := range files {
		s.ok(do(fmt.Sprint("f", i)))
	}
	got := s.spent()
	for kind := range got {
		got[kind] -= before[kind]
	}
	if s.up.role("master-0").metric("millrace_master_lease_expiries_total") > 0 { // the machine has stalled for seconds
		delete(got, lookups)
	}
	allowance := eachSecond * int(1+time.Since(began).Seconds())
	for _, kind := range slices.Sorted(maps.Keys(got)) {
		if got[kind] > want[kind]*files+allowance {
			s.t.Errorf("%s: %s: %d for %d files, want %d for each and %d more at most", what, kind, got[kind], files, want[kind], allowance)
		}
	}
	if got[logSyncs] < (want[changes]+want[commits])*files || got[otherSyncs] < want[otherSyncs]*files {
		s.t.Errorf("%s: not every change was synced: %v for %d files", what, got, files)
	}
}

// needsNoLookup requires that a warm program asks the leader about no name or file, also when the kernel has forgotten them.
func (s *site) needsNoLookup(what string, run func()) {
	s.t.Helper()
	quietSince, last := time.Now(), 0
	eventually(s.t, what+" needs no lookup", func() error {
		run()
		if n := s.calls()[lookups]; n != last {
			quietSince, last = time.Now(), n
		}
		if time.Since(quietSince) <= 1500*time.Millisecond {
			return fmt.Errorf("there were %d, the last a moment ago", last)
		}
		return nil
	})
}

// awaitInline writes until the mount has its sessions, and its worker may commit bytes inline: it then syncs no segment.
func (s tracedSite) awaitInline() {
	s.t.Helper()
	must.Eventually(s.t, "a small file is inline", func() bool {
		before := s.spent()
		s.put("first", "text")
		return s.spent()[otherSyncs] == before[otherSyncs]
	})
}

func TestCostsOfSmallFiles(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Strace)
	for kind, start := range map[string]func(*testing.T, ...string) *site{
		"native": newNativeSite,
		"write-back": func(t *testing.T, wrap ...string) *site {
			t.Helper()
			b := newBacklogged(t, true)
			b.Program.Enter = wrap
			b.start()
			b.fail("", testenv.Fault{Hold: t.Context().Done()}) // uploads have costs of their own
			return &site{t: t, up: b.up}
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			trace := filepath.Join(t.TempDir(), "syncs")
			s := tracedSite{start(t, straceSyncs(trace)...), trace}
			s.dir = "new"
			s.ok(os.Mkdir(s.path(""), 0o755))
			text := func(name string) string { return strings.Repeat(name+"\n", 4096)[:4096] }
			s.awaitInline()
			byPath := 0 // lookups of a name that has just changed
			if kind == "write-back" {
				byPath = 1
			}
			s.costsAtMost("write", costs{lookups: byPath, changes: 1, commits: 1, logSyncs: 2}, func(name string) error {
				return os.WriteFile(s.path(name), []byte(text(name)), 0o644)
			})
			s.costsAtMost("write of a segment", costs{lookups: byPath, changes: 1, commits: 1, logSyncs: 2, otherSyncs: 1}, func(name string) error {
				return os.WriteFile(s.path(name+".long"), make([]byte, block.MaxInline+1), 0o644)
			})
			s.costsAtMost("unpack", costs{lookups: 2 * byPath, changes: 2, commits: 1, logSyncs: 3}, func(name string) error {
				f := s.create(name+".tar", text(name))
				return errors.Join(f.Chown(os.Getuid(), os.Getgid()), f.Chmod(0o640), f.Close())
			})
			s.costsAtMost("rename", costs{lookups: 2 * byPath, changes: 1, logSyncs: 1}, func(name string) error {
				return unix.Rename(s.path(name), s.path(name+".new"))
			})
			s.costsAtMost("first read", costs{lookups: byPath}, func(name string) error { return s.shows(name+".new", text(name)) })
			s.needsNoLookup("an open, a stat and a missing name", func() {
				s.ok(s.shows("f0.new", text("f0")))
				s.ok(unix.Statx(unix.AT_FDCWD, s.path("f1.new"), unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &unix.Statx_t{}))
				s.fails(unix.Access(s.path("missing"), unix.F_OK), unix.ENOENT)
			})
			s.costsAtMost("unlink", costs{lookups: byPath, changes: 1, logSyncs: 1}, func(name string) error { return unix.Unlink(s.path(name + ".new")) })
			s.sh(`git init -q --template= . && mkdir d && echo a > d/a && git add . &&
				git -c user.name=t -c user.email=t@localhost -c maintenance.auto=false commit -qm all`)
			s.needsNoLookup("git status", func() { s.sh(`test -z "$(git --no-optional-locks status --porcelain)"`) })
		})
	}
}
