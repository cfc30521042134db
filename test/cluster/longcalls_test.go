package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
)

const (
	slowFiles   = 70
	slowDelete  = 100 * time.Millisecond
	slowTimeout = "4s" // less than the files take
)

// startSlow starts a cluster whose worker has cached /d, and takes delay to delete each file.
func startSlow(t *testing.T, delay time.Duration) (c *Cluster, heal func() error) {
	t.Helper()
	testenv.Require(t, testenv.Strace)
	dir := t.TempDir()
	for i := range slowFiles {
		must.OK(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), make([]byte, 1024), 0o600))
	}
	c = start(t, 1, 1, func(cfg *Config) { cfg.Env = append(cfg.Env, "MILLRACE_MASTER_WORKER_TIMEOUT="+slowTimeout) })
	c.addUFS(t, "/d", "file://"+dir, nil)
	c.run(t, "load", "/d")
	heal, err := disk.SlowDeletes(t.Context(), c.Workers()[0].PID(), delay)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, heal()) })
	return c, heal
}

func TestCommandsWaitForAWorkerThatMakesProgress(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"free /d":                 `^(free /d: \d+ of 70 files, [\d.]+ KiB so far\n)+freed 70 files, 70 KiB at /d\n$`,
		"ufs rm --free /d":        `^(free /d: \d+ of 70 files, [\d.]+ KiB so far\n)+freed 70 files, 70 KiB\n$`,
		"rules set /d skip=*":     `^(apply rules to the cache: \d+ files so far\n)+/d: skip=\*\n$`,
		"rules set /d quota=1KiB": `^(apply rules to the cache: 70 files, [\d.]+ KiB so far\n)+/d: quota=1KiB\n$`,
	} {
		t.Run(command, func(t *testing.T) {
			if strings.HasPrefix(command, "ufs") || strings.Contains(command, "skip") {
				testmode.Long(t)
			}
			t.Parallel()
			c, _ := startSlow(t, slowDelete)
			said, err := c.Tool().Command(bounded(t), strings.Fields(command)...).CombinedOutput()
			if err != nil || !regexp.MustCompile(want).Match(said) {
				t.Fatalf("it printed:\n%s%v", said, err)
			}
		})
	}
}

func TestFreeTimesOutAtAWorkerWhoseDiskHangs(t *testing.T) {
	t.Parallel()
	c, heal := startSlow(t, time.Hour)
	_, err := c.Run(bounded(t), "free", "/d")
	if want := c.Workers()[0].Address("grpc") + ": no progress for " + slowTimeout; err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("free: %v; want %q", err, want)
	}
	must.OK(t, heal())
	c.run(t, "free", "/d")
	if said := c.run(t, "du", "--cached", "/d"); !strings.Contains(said, " 0%") {
		t.Fatalf("after the second free:\n%s", said)
	}
}
