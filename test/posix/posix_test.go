//go:build posix

package posix

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/wait"
	"millrace/test/harness"
)

var operations = flag.Int("operations", 1_000_000, "of each run of fsx")

// onEachKind runs test in a mount of each kind of under-store.
func onEachKind(t *testing.T, test func(t *testing.T, kind, dir string)) {
	for _, kind := range []string{"native", "back", "local", "s3", "hdfs"} {
		t.Run(kind, func(t *testing.T) {
			write := "write=through"
			if kind == "back" { // over S3
				write = "write=back"
			}
			add := []string{"ufs", "add", "--ufs-opt", write, "/"}
			switch kind {
			case "native":
				add = append(add, "native:")
			case "local":
				add = append(add, "file://"+t.TempDir())
			case "hdfs":
				add = append(add, testenv.StartHDFS(t, 1).URL+"/")
			default:
				server := testenv.StartS3(t)
				add = append(add, server.Bucket(t, "data").URI(""))
				for key, value := range server.Options(t) {
					add = append(add, "--ufs-opt", key+"="+value)
				}
			}
			test(t, kind, mount(t, add, kind == "back"))
		})
	}
}

// mount returns a mount point. With flushing, uploads run beside the test.
func mount(t *testing.T, add []string, flushing bool) string {
	short, err := os.MkdirTemp("/var/tmp", "posix") //nolint:usetesting // the paths of sockets must fit, and segments need a disk
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(short)) })
	c, err := harness.New(harness.Config{
		Binary: os.Getenv("MILLRACE_BINARY"), Dir: short, Masters: 1, Workers: 1, Cache: "2GiB", MountTOML: "allow_other = true",
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, c.Close()) })
	must.OK(t, c.Start(t.Context()))
	_, err = c.Run(t.Context(), add...)
	must.OK(t, err)
	m, err := c.AddMount()
	must.OK(t, err)
	for dir := m.Dir; dir != filepath.Dir(short); dir = filepath.Dir(dir) {
		must.OK(t, os.Chmod(dir, 0o755)) // for other users
	}
	must.OK(t, m.Start())
	must.OK(t, m.Ready(t.Context()))
	if flushing {
		keepFlushing(t, c)
	}
	return m.MountPoint
}

func keepFlushing(t *testing.T, c *harness.Cluster) {
	var flusher sync.WaitGroup
	t.Cleanup(flusher.Wait)
	flusher.Go(func() {
		for ctx := t.Context(); wait.For(ctx, time.Second) == nil; {
			if _, err := c.Run(ctx, "flush", "/"); err != nil && ctx.Err() == nil {
				t.Logf("flush: %v", err) // the bucket refuses some names that the suites make
			}
		}
	})
}

func configFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "config.toml")
	must.OK(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// Each sync and close is an upload, so they are one operation in some thousands. A mapping
// reads much of the file, so they are one in twenty.
const fsxConfig = `nomsyncafterwrite = true
[opsize]
max = 16384
[weights]
read = 10
write = 10
truncate = 1
mapread = %[1]g
mapwrite = %[1]g
close_open = 0.005
fsync = 0.005
`

func TestFsx(t *testing.T) {
	onEachKind(t, func(t *testing.T, _, dir string) {
		for name, mapped := range map[string]float64{"plain": 0, "mmap": 0.5} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				out, err := exec.CommandContext(t.Context(), "fsx", "-N", fmt.Sprint(*operations), "-P", t.TempDir(),
					"-f", configFile(t, fmt.Sprintf(fsxConfig, mapped)), filepath.Join(dir, name)).CombinedOutput()
				if err != nil || !strings.Contains(string(out), "A-OK") {
					t.Errorf("%v\n%s", err, out)
				}
			})
		}
	})
}

const pjdfstestConfig = `[features]
posix_fallocate = {}
utimensat = {}
utime_now = {}
[settings]
naptime = 0.02
allow_remount = false
expected_failures = []
[dummy_auth]
entries = [["nobody", "nogroup"], ["daemon", "daemon"]]
`

// known returns the patterns of known.txt that are about a kind of under-store.
func known(t *testing.T, kind string) (patterns []*regexp.Regexp) {
	text, err := os.ReadFile("known.txt")
	must.OK(t, err)
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 2 && slices.Contains(strings.Split(f[0], ","), kind) {
			patterns = append(patterns, regexp.MustCompile("^("+f[1]+")$"))
		}
	}
	return patterns
}

func TestPjdfstest(t *testing.T) {
	onEachKind(t, func(t *testing.T, kind, dir string) {
		out, err := exec.CommandContext(t.Context(), "pjdfstest", "-c", configFile(t, pjdfstestConfig), "-p", dir).CombinedOutput()
		summary := regexp.MustCompile(`Summary: .*`).Find(out)
		if summary == nil {
			t.Fatalf("%v\n%s", err, out)
		}
		t.Logf("%s", summary)
		patterns, used := known(t, kind), map[int]bool{}
		for _, failed := range regexp.MustCompile(`(?m)^(\S+) +FAILED\n(.*)`).FindAllSubmatch(out, -1) {
			i := slices.IndexFunc(patterns, func(p *regexp.Regexp) bool { return p.Match(failed[1]) })
			if used[i] = true; i < 0 {
				t.Errorf("%s:%s", failed[1], failed[2])
			}
		}
		for i, p := range patterns {
			if !used[i] {
				t.Errorf("nothing fails by %v any more", p)
			}
		}
	})
}
