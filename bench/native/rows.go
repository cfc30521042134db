package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
)

const (
	threads = 8
	// passthroughSize is the size from which a file is passed through, however new it is.
	passthroughSize = 64 << 20
	renamedSuffix   = ".new"
)

// step is what a row does to a file system.
type step func(ctx context.Context, t *turn) error

// row is one workload and its targets.
type row struct {
	name, title string
	set         rig.Dataset
	count       int // of operations; 0 if the rate is in MiB/s

	prepare, work, verify step // work alone is timed; prepare may be nil

	yardstick  string // the side whose rate ours are divided by
	one, three target // by the number of copies
}

type target struct {
	least   float64 // of the ratio to the yardstick; 0 for no target
	mostCPU float64 // in seconds a GiB; 0 for no target
}

func rows(scale float64) []row {
	scaled := func(n, least int) int { return max(int(float64(n)*scale), least) }
	big, cached := rig.Big(1, int64(scaled(2048, 1))<<20), rig.Big(1, int64(scaled(2048, passthroughSize>>20))<<20)
	small, tiny, lines := scaled(10000, threads), scaled(3000, 1), scaled(3000, 1)
	each := scaled(2000, 1)
	own := rig.Dataset{Name: "own"}
	for i := range threads * each {
		own.Objects = append(own.Objects, rig.Object{Key: fmt.Sprintf("%d/%05d", i/each, i%each)})
	}
	names := func(name string, prepare, work, verify step) row {
		return row{
			name: name, title: "8 threads in their own directories", set: own, count: len(own.Objects),
			prepare: prepare, work: work, verify: verify, yardstick: juiceFS, one: target{least: 1}, three: target{least: 0.5},
		}
	}
	likeS3 := target{least: 0.95, mostCPU: 0.02} // as for a cached S3 object in bench/report
	return []row{
		{
			name: "big", title: fmt.Sprintf("%d MiB with fsync", big.Bytes()>>20), set: big,
			work: write(1, true), verify: compare(""), yardstick: localDisk, one: target{least: 0.8, mostCPU: 1.5}, three: target{least: 0.25},
		},
		{
			name: "small", title: "files of 100 KiB, 8 writers", set: rig.Small(small, 100<<10), count: small,
			work: write(threads, false), verify: compare(""), yardstick: juiceFS, one: target{least: 3}, three: target{least: 1.5},
		},
		{
			name: "tiny", title: "files of 4 KiB, one writer", set: rig.Small(tiny, 4<<10), count: tiny,
			work: write(1, false), verify: compare(""), yardstick: juiceFS, one: target{least: 2}, three: target{least: 1},
		},
		{
			name: "append", title: "a line with fsync", count: lines,
			work: appendLines, verify: compareLines, yardstick: juiceFS, one: target{least: 2}, three: target{least: 1},
		},
		names("create", makeDirs, eachFile(create), countFiles(len(own.Objects))),
		// os.Rename would look the new name up once more.
		names("rename", write(threads, false), eachFile(func(path string) error { return unix.Rename(path, path+renamedSuffix) }), compare(renamedSuffix)),
		names("unlink", write(threads, false), eachFile(unix.Unlink), countFiles(0)),
		{name: "lock", title: "flock and unlock, one thread", count: lines, work: lockAndUnlock, verify: countFiles(1), yardstick: juiceFS},
		{
			name: "read", title: fmt.Sprintf("a cached file of %d MiB, in order", cached.Bytes()>>20), set: cached,
			prepare: cache, work: read, verify: compare(""), yardstick: localDisk, one: likeS3, three: likeS3,
		},
	}
}

func write(writers int, fsync bool) step {
	return func(ctx context.Context, t *turn) error { return t.set.Write(ctx, t.root, writers, fsync) }
}

// compare checks every byte of the set's files, whose names now end in suffix.
func compare(suffix string) step {
	return func(ctx context.Context, t *turn) error {
		open := func(ctx context.Context, key string) (rig.File, error) { return rig.Dir(t.root)(ctx, key+suffix) }
		return rig.ReadFiles(ctx, open, t.set.Dataset, threads, true)
	}
}

// cache leaves the set in the file system's cache on the disk, and not in the kernel's.
func cache(ctx context.Context, t *turn) error {
	err := t.set.Write(ctx, t.root, 1, true)
	if err == nil && t.mounted != nil {
		_, err = t.mounted.WarmUp(ctx, filepath.Join(workDir, t.set.Name))
	}
	return errors.Join(err, rig.DropCaches())
}

func read(ctx context.Context, t *turn) error { return rig.Epoch(ctx, t.root, t.set.Dataset, 1, 1) }

func appendLines(ctx context.Context, t *turn) error { return rig.AppendLines(ctx, t.root, t.count) }
func compareLines(_ context.Context, t *turn) error  { return rig.CheckLines(t.root, t.count) }

func lockAndUnlock(ctx context.Context, t *turn) error {
	f, err := os.Create(filepath.Join(t.root, "lock"))
	if err != nil {
		return err
	}
	for i := 0; i < t.count && err == nil; i++ {
		err = errors.Join(unix.Flock(int(f.Fd()), unix.LOCK_EX), unix.Flock(int(f.Fd()), unix.LOCK_UN), context.Cause(ctx))
	}
	return errors.Join(err, f.Close())
}

func makeDirs(_ context.Context, t *turn) (err error) {
	for i := range threads {
		err = errors.Join(err, os.Mkdir(filepath.Join(t.root, strconv.Itoa(i)), 0o755))
	}
	return err
}

func create(path string) error {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

func eachFile(do func(path string) error) step {
	return func(ctx context.Context, t *turn) error { return rig.EachFile(ctx, t.root, t.set.Dataset, do) }
}

func countFiles(want int) step {
	return func(ctx context.Context, t *turn) error {
		got, err := rig.StatTree(ctx, t.root)
		if err == nil && got != want {
			err = fmt.Errorf("there are %d files, want %d", got, want)
		}
		return err
	}
}

// judge holds the samples of one of our sides, if it has any, against its target in a row.
func judge(all *score.Results, r row, who string, t target) {
	s := all.Find(r.name, who)
	if s == nil || t.least == 0 {
		return
	}
	all.Ratio(r.name, who+": "+r.title, who, r.yardstick, t.least)
	if t.mostCPU > 0 {
		cpu, unit := s.Cost()
		all.AtMost(r.name, who+": CPU", cpu, t.mostCPU, unit)
	}
}
