package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/bench/score"
)

// The sides.
const oneCopy, threeCopies, localDisk, juiceFS = "one copy", "three copies", "local disk", "juicefs"

const (
	turnTimeout = 15 * time.Minute
	// workDir holds a turn's files. JuiceFS has files of its own at its top.
	workDir = "work"
)

func allSides() []string { return []string{oneCopy, threeCopies, localDisk, juiceFS} }

// chooseSides returns those that -sides names, without JuiceFS if it cannot or shall not run.
func chooseSides(names string, peers bool) (chosen []string, _ error) {
	for name := range strings.SplitSeq(names, ",") {
		if !slices.Contains(allSides(), name) {
			return nil, fmt.Errorf("-sides: there is no side %q; want some of %s", name, strings.Join(allSides(), ", "))
		}
		if name != juiceFS || peers && peer.HaveJuiceFSWithRedis() {
			chosen = append(chosen, name)
		}
	}
	return chosen, nil
}

// measureRows gives each side its turns at each row. The failure of JuiceFS is only reported.
func (b *bench) measureRows(ctx context.Context, rows []row, sides []string) error {
	for _, r := range rows {
		set := rig.Prepare(r.set)
		for run := range b.runs {
			for i := range sides {
				who := sides[(i+run)%len(sides)] // another one begins each time
				s, err := b.take(ctx, &turn{set: set, count: r.count}, r, who)
				switch {
				case err == nil:
					b.results.Add(r.name, who, r.count == 0, s)
				case who == juiceFS && ctx.Err() == nil:
					fmt.Printf("FAILED: %s, run %d, %s: %v\n", r.name, run+1, who, err)
				default:
					return fmt.Errorf("%s, %s: %w", r.name, who, err)
				}
			}
		}
		judge(&b.results, r, oneCopy, r.one)
		judge(&b.results, r, threeCopies, r.three)
	}
	return nil
}

// turn is one side's work on a row, once.
type turn struct {
	set   rig.Prepared
	count int
	root  string

	// What a side does not have is nil.
	mounted *peer.Mounted
	redis   *peer.Redis
	server  *rig.Server
}

func (b *bench) take(ctx context.Context, t *turn, r row, who string) (s score.Sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	dir := filepath.Join(b.dir, "turn")
	at := peer.Place{Bucket: "native", Dir: filepath.Join(dir, "state"), Point: filepath.Join(dir, "mount")}
	t.root = filepath.Join(at.Point, workDir)
	defer func() { err = errors.Join(err, t.stop(), os.RemoveAll(dir)) }()
	switch who {
	case oneCopy:
		t.mounted, err = millrace(b.binary).Start(ctx, at)
	case threeCopies:
		t.mounted, err = millrace(b.binary, "--num-masters", "3", "--num-workers", "3", "--ufs-opt", "copies=3").Start(ctx, at)
	case juiceFS:
		err = t.startJuiceFS(ctx, dir, at)
	}
	if err == nil {
		err = os.MkdirAll(t.root, 0o755)
	}
	if err == nil && r.prepare != nil {
		err = r.prepare(ctx, t)
	}
	if err != nil {
		return s, err
	}
	unix.Sync()
	s, err = score.Measure(t.cpu, func() (float64, error) {
		if r.count > 0 {
			return float64(r.count), r.work(ctx, t)
		}
		return float64(r.set.Bytes()) / (1 << 20), r.work(ctx, t)
	})
	if err != nil {
		return s, err
	}
	return s, r.verify(ctx, t)
}

// millrace is `millrace up native:` without a memory tier, so that a cached file is on the disk.
func millrace(binary string, flags ...string) peer.Peer {
	p := peer.Millrace("millrace", binary)
	p.Mount = func(at peer.Place) []string {
		return append([]string{"up", "native:", at.Point, "--data-dir", at.Dir, "--memory", "0", "--random-ports", "--log-level", "warn"}, flags...)
	}
	return p
}

// startJuiceFS mounts JuiceFS with its defaults, over an S3 server and Redis.
func (t *turn) startJuiceFS(ctx context.Context, dir string, at peer.Place) (err error) {
	if t.server, err = rig.StartServer(ctx, filepath.Join(dir, "s3")); err != nil {
		return err
	}
	at.Endpoint = t.server.Endpoint
	if t.redis, err = peer.StartRedis(ctx, dir); err != nil {
		return err
	}
	p := peer.JuiceFS(t.redis.URL)
	if err := p.Setup(ctx, at); err != nil {
		return err
	}
	t.mounted, err = p.Start(ctx, at)
	return err
}

// cpu returns the CPU time of all processes that make up the file system.
func (t *turn) cpu() (time.Duration, error) {
	if t.mounted == nil {
		return 0, nil
	}
	mount, err := t.mounted.CPU()
	if t.redis == nil {
		return mount, err
	}
	redis, redisErr := rig.CPU(t.redis.PID())
	server, serverErr := t.server.CPU()
	return mount + redis + server, errors.Join(err, redisErr, serverErr)
}

func (t *turn) stop() (err error) {
	if t.mounted != nil {
		err = t.mounted.Stop()
	}
	if t.redis != nil {
		t.redis.Kill()
	}
	if t.server != nil {
		err = errors.Join(err, t.server.Stop())
	}
	return err
}
