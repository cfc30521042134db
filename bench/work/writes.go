package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/internal/wait"
)

// Flushed is the phase of WriteBack that ends when the bucket has everything.
const Flushed = "until flushed"

// writer returns a function that writes the set: small files with several threads, a large one with
// fsync. The bare client uploads it.
func writer(ctx context.Context, t *Turn, d rig.Dataset, threads int) func() error {
	set := rig.Prepare(d)
	if t.Bare != nil {
		return func() error { return t.Bare.Upload(ctx, set, t.Bare.Connections) }
	}
	return func() error { return set.Write(ctx, t.Roots[0], threads, len(d.Objects) == 1) }
}

// Write is timed until the last close has returned. A single file gets an fsync.
func Write(d rig.Dataset, threads int) Workload {
	return Steps(func(ctx context.Context, t *Turn) error { return t.Measure(ctx, Size(d), writer(ctx, t, d, threads)) }, Compare(d))
}

// Settle has Millrace write a file, and wait for a time. The workers of a new cluster learn within two seconds
// that the masters take small writes.
func Settle(pause time.Duration) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Kind != score.Ours {
			return nil
		}
		name := filepath.Join(t.Roots[0], "first")
		return cmp.Or(os.WriteFile(name, []byte("first"), 0o644), os.Remove(name), wait.For(ctx, pause))
	}
}

// Place writes a set as a preparation. It neither reads the set nor waits for its upload.
func Place(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error { return writer(ctx, t, d, Threads)() }
}

// WriteThrough is timed until a plain client finds all objects at their full size. A system that
// makes no such objects is timed until the last close. It reads nothing through the system, so
// Compare should follow.
func WriteThrough(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		write := writer(ctx, t, d, Threads)
		err := t.Measure(ctx, Size(d), func() error {
			if err := write(); err != nil || !t.Objects {
				return err
			}
			return t.Site.Bucket.Await(ctx, d)
		})
		if err != nil || !t.Objects {
			return err
		}
		return CompareBucket(ctx, t.Site.Bucket, d)
	}
}

// WriteBack is Write, and then the phase Flushed. That begins at the close of a single file, and
// else at the first create. The bare client has only that phase.
func WriteBack(d rig.Dataset) Workload {
	return Steps(func(ctx context.Context, t *Turn) error {
		write := writer(ctx, t, d, Threads)
		switch {
		case t.Bare != nil:
			return t.Phase(Flushed).Measure(ctx, Size(d), write)
		case t.Flush == nil:
			return t.Measure(ctx, Size(d), write)
		case len(d.Objects) == 1:
			if err := t.Measure(ctx, Size(d), write); err != nil {
				return err
			}
			return t.Phase(Flushed).Time(ctx, func() (Amount, error) { return Size(d), t.Flush(ctx) })
		}
		return t.Phase(Flushed).Measure(ctx, Size(d), func() error {
			if err := t.Time(ctx, func() (Amount, error) { return Size(d), write() }); err != nil {
				return err
			}
			return t.Flush(ctx)
		})
	}, Compare(d))
}

// Append appends n lines to a log, each with an fsync.
func Append(n int) Workload {
	const name, line = "log", "step 000000, loss 0.000000, learning rate 0.000000, tokens 0000\n"
	return Steps(repeatOn(name, Count(n, "lines"), func(f *os.File) error {
		_, err := f.WriteString(line)
		return errors.Join(err, f.Sync())
	}), verify(rig.Dataset{}, func(_ context.Context, root string) error {
		got, err := os.ReadFile(filepath.Join(root, name))
		if err == nil && string(got) != strings.Repeat(line, n) {
			err = fmt.Errorf("the %d bytes of %s/%s are not the %d lines that were appended", len(got), root, name, n)
		}
		return err
	}))
}

// Lock takes and releases a lock n times.
func Lock(n int) Workload {
	return repeatOn("lock", Count(n, "locks"), func(f *os.File) error {
		return errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_EX), unix.Flock(int(f.Fd()), unix.LOCK_UN))
	})
}

// repeatOn creates a file, and calls do for each unit of the amount.
func repeatOn(name string, amount Amount, do func(*os.File) error) Workload {
	return func(ctx context.Context, t *Turn) error {
		return t.Measure(ctx, amount, func() error {
			f, err := os.OpenFile(t.Path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
			if err != nil {
				return err
			}
			return errors.Join(Each(ctx, int(amount.N), 1, func(context.Context, int, int) error { return do(f) }), f.Close())
		})
	}
}

// OwnDirectories is a data set for Create, Rename and Unlink: each thread has a directory.
func OwnDirectories(n int, size int64) rig.Dataset {
	each := (n + Threads - 1) / Threads
	return rig.Numbered("own", each*Threads, size, func(i int) string { return fmt.Sprintf("%d/%05d", i/each, i%each) })
}

// Create makes empty files.
func Create(d rig.Dataset) Workload {
	makeDirectories := func(_ context.Context, t *Turn) (err error) {
		for i := range Threads {
			err = errors.Join(err, os.MkdirAll(t.Path(fmt.Sprint(d.Name, "/", i)), 0o755))
		}
		return err
	}
	return Steps(makeDirectories, inOwnDirectories(d, func(path string) error {
		fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}), countFiles(d, len(d.Objects)))
}

// Rename gives each file another name. os.Rename would look that up once more.
func Rename(d rig.Dataset) Workload {
	const suffix = ".new"
	return Steps(inOwnDirectories(d, func(path string) error { return unix.Rename(path, path+suffix) }), countFiles(d, len(d.Objects)), compareAs(d, suffix))
}

// Unlink removes the files.
func Unlink(d rig.Dataset) Workload { return Steps(inOwnDirectories(d, unix.Unlink), countFiles(d, 0)) }

func inOwnDirectories(d rig.Dataset, do func(path string) error) Workload {
	dirs := slices.Collect(slices.Chunk(d.Objects, len(d.Objects)/Threads))
	return func(ctx context.Context, t *Turn) error {
		return t.Measure(ctx, Size(d), func() error {
			return Each(ctx, Threads, Threads, func(ctx context.Context, _, dir int) error {
				for _, o := range dirs[dir] {
					if err := cmp.Or(ctx.Err(), do(t.Path(o.Key))); err != nil {
						return fmt.Errorf("%s: %w", o.Key, err)
					}
				}
				return nil
			})
		})
	}
}

// Temporary writes each file of a flat set under a temporary name, and renames it after its close.
// It notes the requests about those names as a phase.
func Temporary(d rig.Dataset, phase string) Workload {
	suffix := ".tmp-" + d.Name
	return Steps(func(_ context.Context, t *Turn) error { return os.MkdirAll(t.Path(d.Name), 0o755) }, func(ctx context.Context, t *Turn) error {
		return Each(ctx, len(d.Objects), 1, func(_ context.Context, _, i int) error {
			path := t.Path(d.Objects[i].Key)
			data, err := io.ReadAll(d.Objects[i].Reader())
			return cmp.Or(err, os.WriteFile(path+suffix, data, 0o644), unix.Rename(path+suffix, path))
		})
	}, Compare(d), func(_ context.Context, t *Turn) error {
		n, err := t.Site.Bucket.RequestsAbout(suffix)
		t.Note(phase, float64(n), "requests")
		return err
	})
}
