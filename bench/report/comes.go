package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/internal/child"
	"millrace/internal/wait"
	"millrace/launch/process"
)

// The section "as it comes" measures what somebody gets who has read nothing: one
// `millrace up s3://bucket MOUNT` without any option that changes its speed, and
// the file systems of others, as far as they are on PATH, with their defaults. Each
// brings the files into its cache by a command of its own, and then all do the same
// work in turn, beside the same files on the local disk and in a local tmpfs.

const (
	asItComes = "as-it-comes" // of -only

	// comesRuns is the most that the section takes of the runs: each waits for as
	// long as listings are believed.
	comesRuns = 3
	// listingTTL is how long Millrace believes a listing by default, and a bit.
	listingTTL = 62 * time.Second
	// stalled is after what time without a new name a walk counts as waiting.
	stalled = 5 * time.Second

	tinySize = 1 << 10

	// Who does the work. The name of a process that is all of a file system begins
	// with allInOne.
	localDisk  = "local disk"
	localTmpfs = "local tmpfs"
	millraceUp = "millrace up"
	allInOne   = "all-in-one-"

	// What is done.
	firstEpoch = "first epoch"
	thirdEpoch = "third epoch"
	openClose  = "open and close"
	walk       = "walk after the ttl"
)

// comes is the state of the section.
type comes struct {
	tiny    rig.Dataset
	others  []peer.Peer              // that are on PATH
	missing []string                 // whom of the others there is no figure of, and why
	mounts  map[string]*peer.Mounted // of the present run, by who
	medium  string                   // where the bytes of Millrace lay: "in memory"
	waited  float64                  // 1: a reader waited for a LIST
	checked bool                     // waited is known
}

// tinySet is many small objects in one directory, as bench/dataset.py makes them.
func tinySet(n int) rig.Dataset {
	d := rig.Dataset{Name: "tiny"}
	for i := range n {
		d.Objects = append(d.Objects, rig.Object{Key: fmt.Sprintf("tiny/%05d.txt", i), Size: tinySize})
	}
	return d
}

// who returns all that do the work, in their order.
func (r *report) who() []string {
	all := []string{localDisk}
	if r.memory != "" {
		all = append(all, localTmpfs)
	}
	all = append(all, millraceUp)
	for _, p := range r.comes.others {
		all = append(all, p.Name)
	}
	return all
}

// root returns where somebody has the files.
func (r *report) root(who string) string {
	switch who {
	case localDisk:
		return r.disk
	case localTmpfs:
		return r.localMemory()
	}
	if m := r.comes.mounts[who]; m != nil {
		return m.Root()
	}
	return ""
}

func (r *report) placeOf(p peer.Peer) peer.Place {
	dir := filepath.Join(r.dir, asItComes)
	return peer.Place{Endpoint: r.server.Endpoint, Bucket: bucket, Dir: filepath.Join(dir, p.Name), Point: filepath.Join(dir, p.Name+" mount")}
}

// measureAsItComes does the whole section.
func (r *report) measureAsItComes(ctx context.Context) error {
	if r.memory != "" {
		for _, d := range []rig.Dataset{r.small, r.comes.tiny} {
			if err := rig.CopySet(ctx, r.localMemory(), d); err != nil {
				return err
			}
		}
	}
	r.comes.others = slices.DeleteFunc(r.comes.others, func(p peer.Peer) bool {
		r.say("as it comes: preparing %s", p.Name)
		return r.leftOut(p, r.prepareOther(ctx, p))
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	runs := min(r.runs, comesRuns)
	for i := range runs {
		r.say("as it comes: run %d of %d", i+1, runs)
		if err := r.comesRun(ctx, uint64(i), i == runs-1); err != nil {
			return err
		}
	}
	return nil
}

// prepareOther sets up a file system of others, and mounts it once to see that it
// works here.
func (r *report) prepareOther(ctx context.Context, p peer.Peer) error {
	if err := p.Setup(ctx, r.placeOf(p), r.small, r.comes.tiny); err != nil {
		return err
	}
	m, err := p.Start(ctx, r.placeOf(p))
	if err != nil {
		return err
	}
	return errors.Join(r.walkTree(ctx, m.Root(), new(atomic.Int64)), m.Stop())
}

// leftOut remembers why a file system of others is not measured: the rest is. It
// reports whether there was an error.
func (r *report) leftOut(p peer.Peer, err error) bool {
	if err != nil {
		r.say("as it comes: %v", err)
		r.comes.missing = append(r.comes.missing, fmt.Sprintf("%s does not work here: %v", p.Name, err))
	}
	return err != nil
}

// comesRun mounts everything anew, warms it, does the steps and ends it.
func (r *report) comesRun(ctx context.Context, seed uint64, last bool) (err error) {
	before := r.procs
	r.comes.mounts = map[string]*peer.Mounted{}
	defer func() {
		r.procs = before
		for _, m := range r.comes.mounts {
			err = errors.Join(err, m.Stop())
		}
	}()
	for _, p := range append([]peer.Peer{peer.Millrace(millraceUp, r.millrace)}, r.comes.others...) {
		if err := r.comesStart(ctx, p); err != nil {
			return err
		}
	}
	for _, s := range r.comesSteps(seed) {
		got, err := r.measure(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		r.samples[s.name] = append(r.samples[s.name], got)
	}
	if err := r.keepPeaks(); err != nil {
		return err
	}
	if !last {
		return nil
	}
	return r.checkWaiting(ctx)
}

// comesStart mounts one file system and brings the small files into its cache: by
// its own command, or, where it has none, by reading them once.
func (r *report) comesStart(ctx context.Context, p peer.Peer) error {
	m, err := p.Start(ctx, r.placeOf(p))
	if err != nil {
		return err
	}
	r.comes.mounts[p.Name] = m
	if warmed, err := m.WarmUp(ctx, "small", "tiny"); err != nil {
		return err
	} else if !warmed {
		if err := rig.Epoch(ctx, m.Root(), r.small, smallReaders, 99); err != nil {
			return err
		}
	}
	for _, pid := range m.PIDs() {
		r.add(allInOne+p.Name, pid)
	}
	if p.Name != millraceUp {
		return nil
	}
	r.comes.medium, err = r.mediumOf(ctx, r.placeOf(p))
	return err
}

// mediumOf returns where the workers have their bytes.
func (r *report) mediumOf(ctx context.Context, p peer.Place) (string, error) {
	master, err := process.Addresses(p.Dir, "master")
	if err != nil {
		return "", err
	}
	out, err := exec.CommandContext(ctx, r.millrace, "status", "--masters", master["grpc"], "-o", "json").Output()
	if err != nil {
		return "", fmt.Errorf("millrace status: %w", err)
	}
	var status struct {
		Workers []struct {
			Tiers []struct {
				Medium    string `json:"medium"`
				UsedBytes int64  `json:"used_bytes"`
			} `json:"tiers"`
		} `json:"workers"`
	}
	if err := json.NewDecoder(bytes.NewReader(out)).Decode(&status); err != nil {
		return "", fmt.Errorf("millrace status: %w", err)
	}
	var memory, all int64
	for _, w := range status.Workers {
		for _, t := range w.Tiers {
			all += t.UsedBytes
			if t.Medium == "memory" {
				memory += t.UsedBytes
			}
		}
	}
	switch {
	case all == 0:
		return "", errors.New("nothing is cached after the load job")
	case memory == 0:
		return "on disk", nil
	case memory*100 >= all*99:
		return "in memory", nil
	}
	return fmt.Sprintf("%d %% in memory, the rest on disk", memory*100/all), nil
}

// comesSteps are the steps of a run: each work by everybody in turn.
func (r *report) comesSteps(seed uint64) (steps []step) {
	add := func(what, unit string, work int, before, do func(ctx context.Context, who string) error) {
		for _, who := range r.who() {
			s := step{name: who + ", " + what, unit: unit, work: float64(work)}
			s.before = func(ctx context.Context) error { return before(ctx, who) }
			s.do = func(ctx context.Context) error { return do(ctx, who) }
			steps = append(steps, s)
		}
	}
	files, opens := len(r.small.Objects), min(openCloses, len(r.small.Objects))
	prepare := func(seed uint64) func(context.Context, string) error {
		return func(_ context.Context, who string) error {
			return r.python.Prepare(r.root(who), r.small, smallReaders, seed)
		}
	}
	read := func(ctx context.Context, _ string) error { return r.python.Read(ctx) }
	add(firstEpoch, inFiles, files, prepare(3*seed), read)
	add(thirdEpoch, inFiles, files, func(ctx context.Context, who string) error {
		if r.comes.mounts[who] != nil { // the second, which is not measured
			if err := errors.Join(prepare(3*seed+1)(ctx, who), r.python.Read(ctx)); err != nil {
				return err
			}
		}
		return prepare(3*seed+2)(ctx, who)
	}, read)
	nothing := func(context.Context, string) error { return nil }
	add(openClose, inFiles, opens, nothing, func(ctx context.Context, who string) error {
		return rig.OpenClose(ctx, r.root(who), r.small, opens)
	})
	add(walk, inNames, files+len(r.comes.tiny.Objects), func(ctx context.Context, who string) error {
		if who != localDisk { // the first has waited for all
			return nil
		}
		return r.walkAndWait(ctx)
	}, func(ctx context.Context, who string) error { return r.walkTree(ctx, r.root(who), new(atomic.Int64)) })
	return steps
}

// walkAndWait walks through every mount and waits until the listings of that are
// too old to be believed.
func (r *report) walkAndWait(ctx context.Context) error {
	for _, m := range r.comes.mounts {
		if err := r.walkTree(ctx, m.Root(), new(atomic.Int64)); err != nil {
			return err
		}
	}
	return wait.For(ctx, listingTTL)
}

// walkTree lists the directories of small files and asks for the attributes of
// every name, as `find -ls` does. It counts the names while it goes.
func (r *report) walkTree(ctx context.Context, root string, names *atomic.Int64) error {
	dirs := []string{filepath.Join(root, "small"), filepath.Join(root, "tiny")}
	for len(dirs) > 0 && ctx.Err() == nil {
		dir := dirs[0]
		dirs = dirs[1:]
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			if e.IsDir() {
				dirs = append(dirs, path)
				continue
			}
			if _, err := os.Lstat(path); err != nil {
				return err
			}
			names.Add(1)
		}
	}
	if got, want := names.Load(), int64(len(r.small.Objects)+len(r.comes.tiny.Objects)); ctx.Err() == nil && got != want {
		return fmt.Errorf("%s has %d names, want %d", root, got, want)
	}
	return context.Cause(ctx)
}

// checkWaiting finds out whether readers wait for a LIST of the S3 server when
// their listings have become too old: while the server is paused, a walk goes on
// if they do not.
func (r *report) checkWaiting(ctx context.Context) (err error) {
	if err := r.walkAndWait(ctx); err != nil {
		return err
	}
	if err := child.Pause(r.server.PID()); err != nil { //nolint:contextcheck // it has a bound of its own
		return err
	}
	resume := func() error { return syscall.Kill(r.server.PID(), syscall.SIGCONT) }
	defer func() { err = errors.Join(err, resume()) }()
	var names atomic.Int64
	done := make(chan error, 1)
	go func() { done <- r.walkTree(ctx, r.root(millraceUp), &names) }()
	tick := time.NewTicker(stalled)
	defer tick.Stop()
	for before := int64(0); ; {
		select {
		case err := <-done:
			r.comes.checked = err == nil
			return err
		case <-tick.C:
		}
		if now := names.Load(); now != before {
			before = now
			continue
		}
		r.comes.waited, r.comes.checked = 1, true
		return errors.Join(resume(), <-done)
	}
}

// comesTargets are what the section is held against.
func (r *report) comesTargets() []target {
	const (
		work   = "as it comes, "
		ratio  = "the local disk"
		opens  = millraceUp + ", " + openClose
		again  = "Each file is a lookup, an open and a close through the kernel to our process, and where it has no descriptor of the file yet, a question to the worker."
		anew   = "After the load job the mount knows neither names nor descriptors. " + again
		listed = "Listings are believed for a minute; then somebody has to ask the S3 server."
	)
	ours := of(allInOne + millraceUp)
	step := func(what string) (mine, disk, tmpfs string) {
		return millraceUp + ", " + what, localDisk + ", " + what, localTmpfs + ", " + what
	}
	where := ""
	if r.comes.medium != "" {
		where = ", our bytes " + r.comes.medium
	}
	first, diskFirst, tmpfsFirst := step(firstEpoch)
	third, diskThird, tmpfsThird := step(thirdEpoch)
	walked, diskWalked, _ := step(walk)
	names := walk + ", " + strconv.Itoa(len(r.small.Objects)+len(r.comes.tiny.Objects)) + " names"
	return []target{
		r.ratio(work+firstEpoch+where, ratio, 0.7, first, diskFirst).because(anew, tmpfsFirst),
		r.cpu(work+firstEpoch+where, daemon, first, ours, 150, r.eachFile(), perFile).because(anew),
		r.ratio(work+thirdEpoch+where, ratio, 0.8, third, diskThird).because(again, tmpfsThird),
		r.cpu(work+thirdEpoch+where, daemon, third, ours, 100, r.eachFile(), perFile).because(again),
		r.cpu(work+openClose, daemon, opens, ours, 80, each(min(openCloses, len(r.small.Objects))), perFile).because(again),
		r.ratio(work+names, ratio, 0.5, walked, diskWalked).because(listed),
		most(work+names, "1 if a reader waits for a LIST", 0, "", func(run int) (float64, bool) {
			return r.comes.waited, r.comes.checked && run == 0
		}, walked).because(listed),
	}
}

// keepPeaks remembers the most memory that each process has held.
func (r *report) keepPeaks() error {
	for _, p := range r.procs {
		n, err := rig.PeakRSS(p.pid)
		if err != nil {
			return err
		}
		r.peak[p.name] = max(r.peak[p.name], n)
	}
	return nil
}
