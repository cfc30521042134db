package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/internal/testenv"
	"millrace/test/hosts"
	"millrace/test/opener"
)

// settle bounds the return to rest at the end, and how long a process takes to
// start or end.
const settle = 2 * time.Minute

func main() {
	opener.Main()
	if !hosts.Inside() && !slices.Contains(os.Args, "soak") && !slices.Contains(os.Args, "maintenance") {
		// This fetches Hadoop's jars while there is a network. startHDFS tells of a failure.
		_ = testenv.HadoopFS.Missing()
	}
	os.Exit(hosts.Main(func() int { return rig.Main("chaos", run) }, settle))
}

// options are the program's flags.
type options struct {
	profile  string
	duration time.Duration
	seed     uint64
	binary   string
	next     string
	python   string
	readers  int
	writers  int
	kills    int
	only     string
	hdfs     bool
	secure   bool
	keep     bool
}

func run(ctx context.Context, args []string) (err error) {
	var o options
	f := flag.NewFlagSet("chaos", flag.ContinueOnError)
	f.StringVar(&o.profile, "profile", "chaos", "chaos; soak: one host whose objects change; or maintenance: upgrades under a job")
	f.DurationVar(&o.duration, "duration", 10*time.Minute, "how long, without start and end")
	f.Uint64Var(&o.seed, "seed", rand.Uint64(), "of all decisions")
	f.StringVar(&o.binary, "binary", "bin/millrace", "the program")
	f.StringVar(&o.next, "next", "bin/millrace-next", "the build to which maintenance upgrades")
	f.StringVar(&o.python, "python", "python3", "an interpreter with PyTorch, for maintenance")
	f.IntVar(&o.readers, "readers", 4, "concurrent readers")
	f.IntVar(&o.writers, "writers", 4, "concurrent writers with write=through, and as many with write=back and to the native under-store; half of them on mounts")
	f.IntVar(&o.kills, "kills", 10, "kills of the leader at least; what chance leaves out is done at the end")
	f.StringVar(&o.only, "only", "", "masters, workers, store, disks or mounts: let only these go wrong")
	f.BoolVar(&o.hdfs, "hdfs", true, "with an HDFS beside S3, where there is Java")
	f.BoolVar(&o.secure, "secure", true, "with security required, and readers who have a token")
	f.BoolVar(&o.keep, "keep", false, "keep the directory with the logs when it fails")
	if err := f.Parse(args); err != nil {
		return err
	}
	if !slices.Contains([]string{"chaos", "soak", "maintenance"}, o.profile) {
		return fmt.Errorf("-profile %q: want chaos, soak or maintenance", o.profile)
	}
	if o.only != "" && (o.profile != "chaos" || !slices.Contains([]string{"masters", "workers", "store", "disks", "mounts"}, o.only)) {
		return fmt.Errorf("-only %q: want masters, workers, store, disks or mounts, and the profile chaos", o.only)
	}
	if o.binary, err = filepath.Abs(o.binary); err != nil {
		return err
	}
	if o.next, err = filepath.Abs(o.next); err != nil {
		return err
	}
	fmt.Printf("%s for %v, seed %d, security required: %v\n", o.profile, o.duration, o.seed, o.secure && o.profile == "chaos")
	if err := runHere(ctx, o); err != nil {
		return fmt.Errorf("%w\nrepeat with: make %s DURATION=%v SEED=%d", err, o.profile, o.duration, o.seed)
	}
	return nil
}

func runHere(ctx context.Context, o options) (err error) {
	w, err := newWorld(o)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			w.showLogs()
		}
		err = errors.Join(err, w.demolish(err != nil && o.keep))
	}()
	var p profile = clusterProfile{w}
	switch o.profile {
	case "soak":
		p = &soak{world: w}
	case "maintenance":
		p = &maintenance{w, o.binary, o.next, o.python, o.duration}
	}
	if err := p.start(ctx, o); err != nil {
		return err
	}
	defer p.report()
	defer w.log.Sum()
	if err := w.play(ctx, p.plan(o), o); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := p.check(ctx); err != nil {
		return fmt.Errorf("after the faults: %w", err)
	}
	return nil
}
