package harness_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/harness"
)

var binary string

func TestMain(m *testing.M) {
	os.Exit(testenv.WithProgram(func(program string) int {
		binary = program
		return m.Run()
	}))
}

func TestUntilLeavesTheProcessorsToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const cost = 200 * time.Millisecond
		var busy time.Duration
		never := errors.New("not yet")
		err := harness.Until(ctx, func() error {
			time.Sleep(cost)
			busy += cost
			return never
		})
		if !errors.Is(err, never) || busy > 20*time.Second || busy < 45*cost {
			t.Errorf("it checked for %v of a minute, and returned %v", busy, err)
		}
	})
}

func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p harness.Pace
		waits := func() bool {
			began := time.Now()
			p.Step(t.Context())
			return time.Since(began) > 0
		}
		before := waits()
		p.Hurry()
		hurried := waits()
		time.Sleep(time.Minute)
		if after := waits(); !before || hurried || !after {
			t.Errorf("a step waits: %v before Hurry, %v right after it, %v later", before, hurried, after)
		}
	})
}

func TestLogIsThatOfTheLastStart(t *testing.T) {
	p := harness.NewProcess("shell", t.TempDir(), process.Program{Binary: "sh"})
	for _, word := range []string{"first", "second"} {
		p.Args = []string{"-c", "echo " + word + " $AWS_EC2_METADATA_DISABLED >&2"}
		must.OK(t, p.Start())
		must.OK(t, p.Wait())
	}
	if p.Log() != "second true\n" || p.LogTail() != "first true\nsecond true\n" {
		t.Errorf("the log is %q, and its tail %q", p.Log(), p.LogTail())
	}
}

func TestUpThatCannotStartSaysWhy(t *testing.T) {
	u := harness.NewUp(process.Program{Binary: binary}, t.TempDir(), "native:", "", "--no-such-flag")
	u.EndWith(t)
	if err := u.Launch(t.Context()); err == nil || !strings.Contains(err.Error(), "--no-such-flag") {
		t.Errorf("got %v", err)
	}
}

// TestDiskOfAMaster takes a running master through a snapshot, a hang and a rollback.
func TestDiskOfAMaster(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := harness.New(harness.Config{Binary: binary, Dir: t.TempDir(), Masters: 1})
	must.OK(t, err)
	c.EndWith(t)
	master, snapshot, uri := c.Masters()[0], filepath.Join(t.TempDir(), "snapshot"), "file://"+t.TempDir()
	disk, err := master.AddDisk(ctx, master.DiskDir(), 256<<20)
	must.OK(t, err)
	must.OK(t, c.Start(ctx))
	bind := func(ctx context.Context, path string) error {
		_, err := c.Run(ctx, "ufs", "add", path, uri)
		return err
	}
	must.OK(t, errors.Join(bind(ctx, "/before"), disk.Snapshot(ctx, snapshot), bind(ctx, "/after")))

	must.OK(t, disk.Hang(ctx))
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if bind(short, "/hung") == nil {
		t.Error("a change was acknowledged while the disk hung")
	}
	must.OK(t, errors.Join(disk.Resume(), bind(ctx, "/resumed")))

	master.Kill()
	must.OK(t, disk.Rollback(ctx, snapshot))
	must.OK(t, c.Start(ctx))
	if out, err := c.Run(ctx, "ufs", "ls"); err != nil || !strings.Contains(out, "/before") || strings.Contains(out, "/after") {
		t.Errorf("after the rollback: %v\n%s", err, out)
	}
	must.OK(t, disk.Hang(ctx)) // Close must cope with it
}
