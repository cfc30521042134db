package work

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"os/exec"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/internal/child"
	"millrace/internal/wait"
)

// Walk lists the directories of the sets and asks for the attributes of every file.
func Walk(sets ...rig.Dataset) Workload {
	want := 0
	for _, d := range sets {
		want += len(d.Objects)
	}
	return func(ctx context.Context, t *Turn) error {
		return t.Measure(ctx, Count(want, "names"), func() error {
			got := 0
			for _, d := range sets {
				n, err := statTree(ctx, t.Path(d.Name))
				if got += n; err != nil {
					return err
				}
			}
			return wantFiles(got, want)
		})
	}
}

// Find runs `find -type f` with further arguments. The bare client makes one LIST after the other.
func Find(d rig.Dataset, amount Amount, args ...string) Workload {
	return func(ctx context.Context, t *Turn) error {
		return t.Measure(ctx, amount, func() error {
			if t.Bare != nil {
				n, err := t.Bare.Walk(ctx, d.Name+"/")
				return cmp.Or(err, wantFiles(n, len(d.Objects)))
			}
			var lines lineCounter
			cmd := exec.CommandContext(ctx, "find", append([]string{t.Path(d.Name), "-type", "f"}, args...)...)
			cmd.Stdout, cmd.Stderr = &lines, os.Stderr
			if err := cmd.Run(); err != nil {
				return err
			}
			return wantFiles(int(lines), len(d.Objects))
		})
	}
}

type lineCounter int

func (n *lineCounter) Write(p []byte) (int, error) {
	*n += lineCounter(bytes.Count(p, []byte("\n")))
	return len(p), nil
}

// Stat asks for the attributes of each file by its name.
func Stat(d rig.Dataset) Workload {
	return oneByOne(d.Objects, func(path string) error { return unix.Lstat(path, new(unix.Stat_t)) })
}

// OpenClose opens and closes the first 3,000 files.
func OpenClose(d rig.Dataset) Workload {
	return oneByOne(d.Objects[:min(3000, len(d.Objects))], openAndClose)
}

// Reopen is OpenClose so many times over, which tells builds apart by a few percent.
func Reopen(d rig.Dataset, times int) Workload {
	return oneByOne(slices.Repeat(d.Objects, times), openAndClose)
}

func openAndClose(path string) error { return withFile(path, func(int) error { return nil }) }

func oneByOne(files []rig.Object, do func(path string) error) Workload {
	return func(ctx context.Context, t *Turn) error {
		return t.Measure(ctx, Count(len(files), "files"), func() error {
			return Each(ctx, len(files), 1, func(_ context.Context, _, i int) error { return do(t.Path(files[i].Key)) })
		})
	}
}

// DropNames makes the kernel forget names and attributes.
func DropNames(context.Context, *Turn) error { return rig.DropNames() }

// DropCaches makes it forget pages too.
func DropCaches(context.Context, *Turn) error { return rig.DropCaches() }

// Expire waits until the metadata that was read is older than the row's TTL.
func Expire(ctx context.Context, t *Turn) error {
	if t.Name == system.LocalDisk || t.Name == system.LocalTmpfs {
		return nil
	}
	return wait.For(ctx, t.Site.TTL+t.Site.TTL/30)
}

// WithoutBucket has Millrace do a workload after Expire, while the S3 server is paused for a time at
// most. A reader that waits for the server takes that long.
func WithoutBucket(pause time.Duration, w Workload) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Kind != score.Ours {
			return nil
		}
		if err := Expire(ctx, t); err != nil {
			return err
		}
		server := t.Site.Bucket.PID()
		resume := func() { _ = unix.Kill(server, unix.SIGCONT) } // its end is reported by Close
		defer resume()
		if err := child.Pause(server); err != nil { //nolint:contextcheck // it has a bound of its own
			return err
		}
		defer time.AfterFunc(pause, resume).Stop()
		return w(ctx, t)
	}
}
