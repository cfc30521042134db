package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"millrace/internal/testenv"
	"millrace/test/disk"
	"millrace/test/harness"
	"millrace/test/trial"
)

const (
	// ttl is that of the soak's under-store mount. An answer may be used for staleFor beyond it,
	// since no master could be asked.
	ttl      = time.Second
	staleFor = 20 * time.Second
)

// soak is the profile of one host: a master, a worker and a mount, over objects that change.
type soak struct {
	*world

	master, worker, mount *harness.Process
	mountEnds             atomic.Int64
	mountIsUp             atomic.Bool
	changing              []*changingObject
	thin                  *disk.Thin // of the cache's tier on a disk
	memory                *disk.Small

	toolReads, stale, gone, cut atomic.Int64 // what readers met
}

func (s *soak) start(ctx context.Context, o options) error {
	if err := testenv.Mounts.Missing(); err != nil {
		return err
	}
	if err := s.startStore(ctx); err != nil {
		return err
	}
	rng := rand.New(rand.NewPCG(o.seed, 0))
	var sum int64
	for i := range objects {
		size := int64(rng.IntN(200 << 10)) // small ones, an empty one perhaps
		if i%6 == 0 {
			size = rng.Int64N(8 << 20)
		}
		object := &changingObject{key: fmt.Sprintf("d%d/o%02d.bin", i%5, i), size: size}
		s.changing, sum = append(s.changing, object), sum+size
		if err := object.put(ctx, s.s3); err != nil {
			return err
		}
	}
	quarter := max(sum/4, 8<<20) // half of it is the least that a tier may have
	s.log.Say("%d objects of %d MiB, a cache of %d MiB, and half of that in memory", objects, sum>>20, quarter>>20)
	return s.startHost(ctx, o.binary, quarter)
}

// startHost starts all roles and binds the bucket.
func (s *soak) startHost(ctx context.Context, binary string, cache int64) (err error) {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	s.cluster, err = harness.New(harness.Config{
		Binary: binary, Dir: s.dir, Masters: 1, Workers: 1, Cache: strconv.FormatInt(cache, 10), Memory: strconv.FormatInt(cache/2, 10),
		MountTOML: `unmount_timeout = "1s"`, Env: s.storeEnv(),
	})
	if err != nil {
		return err
	}
	s.master, s.worker = s.cluster.Masters()[0], s.cluster.Workers()[0]
	if s.mount, err = s.cluster.AddMount(); err != nil {
		return err
	}
	// Each tier has a file system that is little larger than it.
	if s.thin, err = disk.NewThin(ctx, filepath.Join(s.dir, "thin"), s.worker.CacheDir(), 32<<20+cache+cache/4); err != nil {
		return err
	}
	s.disks = append(s.disks, s.thin)
	if s.memory, err = disk.NewSmall(s.worker.MemoryDir(), cache/2+cache/8); err != nil {
		return err
	}
	s.disks = append(s.disks, s.memory)
	if err := s.cluster.Start(ctx); err != nil {
		return err
	}
	err = s.runAll(ctx, []string{"ufs", "add", "/", "s3://" + bucket, "--ufs-opt", "ttl=" + ttl.String()}, []string{"status", "--wait", settle.String()})
	if err != nil {
		return err
	}
	s.mountIsUp.Store(true)
	return s.mount.Launch(ctx)
}

func (s *soak) plan(o options) plan {
	p := plan{
		loads:  []actor{s.readTool, s.changeObjects, s.useTools},
		faults: []faultGroup{{"", s.troubleHost}},
	}
	for range o.readers {
		p.loads = append(p.loads, s.readMount)
	}
	return p
}

// check compares everything with the last versions. Then all roles must end cleanly.
func (s *soak) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	for _, o := range s.changing {
		if err := harness.Until(ctx, func() error { return o.isCurrent(s.mount.MountPoint) }); err != nil {
			return err
		}
		s.tally.bytes.Add(o.size)
	}
	s.log.Say("all objects are read in their last version")
	if err := s.stopAll(); err != nil {
		return err
	}
	if names, err := os.ReadDir(s.mount.MountPoint); err != nil || len(names) > 0 {
		return errors.Join(err, fmt.Errorf("the mount point still has %v", names))
	}
	return nil
}

func (s *soak) report() {
	fmt.Printf("checked: %d reads through the mount and %d by the tool, %d MiB compared;\n", s.tally.reads.Load(), s.toolReads.Load(), s.tally.bytes.Load()>>20)
	fmt.Printf("  %d readers met a version that was gone, %d an object that was deleted, %d a mount that was ended\n",
		s.stale.Load(), s.gone.Load(), s.cut.Load())
}

// changeObjects replaces and deletes objects until ctx ends.
func (s *soak) changeObjects(ctx context.Context, rng *rand.Rand) error {
	whole := context.WithoutCancel(ctx) // one that is cut off would be of a version that S3 may not have
	for trial.Sleep(ctx, trial.Between(rng, 100*time.Millisecond, time.Second)) {
		o := s.changing[rng.IntN(len(s.changing))]
		if rng.IntN(6) == 0 {
			s.log.Count("delete an object")
			if err := o.remove(whole, s.s3); err != nil || !trial.Sleep(ctx, trial.Between(rng, 0, 3*time.Second)) {
				return err
			}
		}
		s.log.Count("put an object")
		if err := o.put(whole, s.s3); err != nil {
			return err
		}
	}
	return nil
}
