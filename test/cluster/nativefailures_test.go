package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
	"millrace/test/harness"
)

// checkpointers write into a directory of a mount until they fail or are stopped. In each step,
// each of them closes a file, renames it, and appends a line to their common log with fsync.
type checkpointers struct {
	dir       string
	confirmed [3]atomic.Int64 // steps
	errs      [3]error
	stopping  atomic.Bool
	running   sync.WaitGroup
	pace      harness.Pace
}

func checkpoint(writer, step int) (name string, data []byte) {
	name = fmt.Sprint(writer, "-", step)
	return name, content(name, []int64{100, 40 << 10, onePut}[(writer+step)%3])
}

func startCheckpointers(t *testing.T, dir string) *checkpointers {
	t.Helper()
	must.OK(t, os.Mkdir(dir, 0o755))
	c := &checkpointers{dir: dir + "/"}
	for writer := range c.confirmed {
		c.running.Go(func() { c.errs[writer] = c.write(t.Context(), writer) })
	}
	t.Cleanup(func() { c.stopping.Store(true) })
	return c
}

func (c *checkpointers) write(ctx context.Context, writer int) (err error) {
	log, err := os.OpenFile(c.dir+"log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, log.Close()) }()
	for step := 0; !c.stopping.Load(); step++ {
		name, data := checkpoint(writer, step)
		if err := os.WriteFile(c.dir+name+".tmp", data, 0o644); err != nil {
			return err
		}
		if err := os.Rename(c.dir+name+".tmp", c.dir+name); err != nil {
			return err
		}
		_, err := log.WriteString(logLine(writer, step))
		if err = cmp.Or(err, log.Sync()); err != nil {
			return err
		}
		c.confirmed[writer].Add(1)
		c.pace.Step(ctx)
	}
	return nil
}

// advance waits until each has made some more steps.
func (c *checkpointers) advance(t *testing.T) {
	t.Helper()
	for writer := range c.confirmed {
		goal := c.confirmed[writer].Load() + 4
		if !must.Poll(func() bool { c.pace.Hurry(); return c.confirmed[writer].Load() >= goal }) {
			t.Fatalf("the writers do not advance: %v", c.stop())
		}
	}
}

func (c *checkpointers) stop() error {
	c.stopping.Store(true)
	c.running.Wait()
	return errors.Join(c.errs[:]...)
}

// files checks the log, and returns the files that it names. The step that a failure interrupted may be there too.
func (c *checkpointers) files(t *testing.T) map[string][]byte {
	t.Helper()
	lines, files := linesOf(t, c.dir+"log"), map[string][]byte{}
	for writer, err := range c.errs {
		steps := int(c.confirmed[writer].Load())
		if got := lines[writer]; got != steps && (got != steps+1 || err == nil) {
			t.Errorf("writer %d has %d lines in the log, and %d were confirmed", writer, got, steps)
		}
		for step := range lines[writer] {
			name, data := checkpoint(writer, step)
			files[name] = data
		}
	}
	return files
}

// check reads all that was confirmed.
// check also reads through another client, since a mount remembers the small files that it has written.
func (c *checkpointers) check(t *testing.T, other *client.Client) {
	t.Helper()
	files, ctx, dir := c.files(t), bounded(t), c.dir[strings.LastIndex(c.dir, "/scratch/"):]
	wantFiles(t, files, func(name string, want []byte) error { return fileHas(c.dir+name, want) })
	wantFiles(t, files, func(name string, want []byte) error { return pathHas(ctx, other, dir+name, want) })
}

// wantFiles reads several at a time.
func wantFiles(t *testing.T, files map[string][]byte, has func(name string, want []byte) error) {
	t.Helper()
	var all errgroup.Group
	all.SetLimit(8)
	for name, want := range files {
		all.Go(func() error {
			if err := has(name, want); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	must.OK(t, all.Wait())
}

// TestNativeSurvivesCrashes ends all processes under writers. The caches are lost too.
func TestNativeSurvivesCrashes(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	n := prepareNative(t, 1, 1, nil)
	master, worker := n.Masters()[0], n.Workers()[0]
	images := []*disk.Image{cuttable(t, master), n.segmentsOnImage(t, 512<<20)}
	mount := n.begin(t).mountOn(t, 0)
	var all []*checkpointers
	for round := range testmode.Size(1, 6) {
		c := startCheckpointers(t, fmt.Sprint(mount.MountPoint, "/scratch/", round))
		c.advance(t)
		powerCut := round%2 == 0
		if powerCut {
			must.OK(t, errors.Join(images[1].Cut(), images[0].Cut()))
		}
		for _, p := range []*Process{worker, master, mount} {
			p.Kill()
		}
		_ = c.stop() // they were cut off
		if powerCut {
			must.OK(t, errors.Join(images[0].Restore(bounded(t)), images[1].Restore(bounded(t))))
		}
		must.OK(t, errors.Join(harness.Empty(worker.CacheDir()), n.Start(bounded(t))))
		launch(t, mount)
		all = append(all, c)
		for _, c := range all {
			c.check(t, n.on(t, 0))
		}
	}
}

// segmentsOnImage puts the segments on a disk of their own.
func (n *native) segmentsOnImage(t *testing.T, size int64) *disk.Image {
	t.Helper()
	image, err := n.Workers()[0].AddDisk(t.Context(), n.segments, size)
	must.OK(t, err)
	return image
}

// TestNativeLosesItsLeader: writers and the callers of contendForNames see no error, and nothing is done twice.
func TestNativeLosesItsLeader(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 3, 1, func(cfg *Config) { cfg.Env = []string{"MILLRACE_CLIENT_RETRY_FOR=" + waitTimeout.String()} }).begin(t)
	c := startCheckpointers(t, n.mountOn(t, 0).MountPoint+"/scratch/d")
	checkNames := contendForNames(t, n.on(t, 0), n.on(t, 0), n.on(t, 0))
	var killed *Process
	for range testmode.Size(1, 4) {
		if killed != nil {
			launch(t, killed)
		}
		c.advance(t)
		killed = n.leader(t)
		killed.Kill()
		c.advance(t)
	}
	must.OK(t, c.stop())
	checkNames()
	c.check(t, n.on(t, 0))
}

func TestNativeLosesAWorker(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 2, func(cfg *Config) {
		defaultTimers(cfg)
		cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_READ_RETRY_FOR=2s")
	}).begin(t, "copies=1")
	dir, lost := n.mountOn(t, 0).MountPoint+"/scratch/", n.Workers()[0]
	id, err := n.Worker(t.Context(), lost)
	must.OK(t, err)
	old, next := content("old", ownSegment), content("next", ownSegment)
	putFile(t, dir+"f", old)
	putFile(t, dir+"closed", old)
	f := rewrite(t, dir+"f", next)
	lost.Kill()
	_, err = os.ReadFile(dir + "closed")
	wantError(t, err, unix.EIO)
	must.OK(t, harness.Until(bounded(t), func() error { return os.WriteFile(dir+"other", next, 0o644) }))
	wantFile(t, dir+"other", next)
	must.OK(t, harness.Until(bounded(t), func() error {
		w, err := n.Worker(t.Context(), lost)
		if err == nil && w.State == "live" {
			err = errors.New("the killed worker is live still")
		}
		return err
	}))
	n.refuses(t, "only copy", "workers", "forget", id.ID)
	launch(t, lost)
	must.OK(t, f.Close())
	wantFile(t, dir+"f", next)
	wantFile(t, dir+"closed", old)
}

// rewrite truncates and writes a file, and returns when the worker has the bytes.
func rewrite(t *testing.T, path string, data []byte) *os.File {
	t.Helper()
	f := openFile(t, path, os.O_RDWR|os.O_TRUNC)
	_, err := f.Write(data)
	must.OK(t, err)
	wantBytes(t, f, data)
	return f
}

func TestNativeFencesAPausedWorker(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 2, nil).begin(t, "copies=1")
	paused, near, far := n.Workers()[0], n.on(t, 0), n.on(t, 1)
	late, theirs := content("late", ownSegment), content("theirs", onePut)
	f := draft(t, near, "/scratch/f", client.WriteOptions{}, late)
	segments := n.segmentsWith(t, late)
	must.OK(t, paused.Pause())
	n.awaitExpiry(t)
	must.OK(t, writeWhole(bounded(t), far, "/scratch/f", theirs))
	must.OK(t, paused.Resume())
	wantPath(t, near, "/scratch/f", theirs)
	must.OK(t, f.Close())
	wantPath(t, far, "/scratch/f", late)
	awaitDeleted(t, segments)
	must.OK(t, writeWhole(bounded(t), near, "/scratch/g", late))
	wantPath(t, far, "/scratch/g", late)
}

// awaitExpiry waits until the only master has ended a session.
func (n *native) awaitExpiry(t *testing.T) {
	t.Helper()
	eventually(t, "a session expires", func() bool { return strings.Contains(n.Masters()[0].LogTail(), "a session has expired") })
}

func TestNativeFreesWhatAKilledMountHadOpen(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).begin(t)
	mount, other := n.mountOn(t, 0), n.mountOn(t, 0)
	n.removeOpenFiles(t, mount.MountPoint+"/scratch/", other.MountPoint+"/scratch/")(t)
	segments := slices.Concat(n.segmentsWith(t, content("there", ownSegment)), n.segmentsWith(t, content("replaced", ownSegment)))
	mount.Kill()
	awaitDeleted(t, segments)
	n.awaitExpiry(t)
}

func TestNativeWithoutAQuorum(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	n := prepareNative(t, 3, 1, func(cfg *Config) {
		cfg.Env = []string{"MILLRACE_WORKER_UPLOAD_STALL=10s", "MILLRACE_CLIENT_RETRY_FOR=10s"}
	}).begin(t)
	dir, cl := n.mountOn(t, 0).MountPoint+"/scratch/", n.on(t, 0)
	old, next := content("old", onePut), content("next", onePut)
	putFile(t, dir+"f", old)
	f, w := rewrite(t, dir+"f", next), draft(t, cl, "/scratch/sdk", client.WriteOptions{}, next)
	gone := n.Followers(n.leader(t))
	for _, p := range gone {
		p.Kill()
	}
	var errs [3]error
	var all sync.WaitGroup
	began := time.Now()
	for i, change := range []func() error{w.Close, f.Close, func() error { return os.Mkdir(dir+"d", 0o755) }} {
		all.Go(func() {
			if errs[i] = change(); time.Since(began) < 5*time.Second {
				t.Errorf("change %d did not wait: %v", i, errs[i])
			}
		})
	}
	all.Wait()
	wantFailure(t, errs[0], client.ErrUnavailable, "/scratch/sdk")
	wantError(t, errs[1], unix.EIO)
	wantError(t, errs[2], unix.EIO)
	launch(t, gone[0])
	n.awaitServing(t)
	got, err := os.ReadFile(dir + "f") // the old leader may have had the commit in its log
	if err != nil || !bytes.Equal(got, old) && !bytes.Equal(got, next) {
		t.Errorf("the file has %d bytes of neither version: %v", len(got), err)
	}
	putFile(t, dir+"f", next)
	wantFile(t, dir+"f", next)
}

func TestNativeOnAFullDisk(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	n := prepareNative(t, 1, 1, nil)
	n.segmentsOnImage(t, 128<<20)
	dir := n.begin(t).mountOn(t, 0).MountPoint + "/scratch/"
	for round := range 2 {
		var files int
		var err error
		for ; err == nil; files++ {
			err = os.WriteFile(fmt.Sprint(dir, files), content(fmt.Sprint(files), ownSegment), 0o644)
		}
		wantError(t, err, unix.ENOSPC)
		if t.Logf("round %d: %d files", round, files); files < 5 {
			t.Fatal("too few files fit")
		}
		for i := range files - 1 {
			wantFile(t, fmt.Sprint(dir, i), content(fmt.Sprint(i), ownSegment))
		}
		for i := range files {
			must.OK(t, os.Remove(fmt.Sprint(dir, i)))
		}
		eventually(t, "all segments are deleted", func() bool {
			left, err := filepath.Glob(n.segments + "/*/*.seg")
			return err == nil && len(left) == 0
		})
	}
}

// TestNativeIsRestored goes back to a backup under a worker and a mount that have seen a later tree.
func TestNativeIsRestored(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, nil).begin(t)
	dir, master, backup := n.mountOn(t, 0).MountPoint+"/scratch/", n.Masters()[0], filepath.Join(t.TempDir(), "backup")
	before := startCheckpointers(t, dir+"before")
	before.advance(t)
	must.OK(t, errors.Join(before.stop(), os.Symlink("before/log", dir+"link")))
	n.run(t, "masters", "backup", backup)
	putFile(t, dir+"f", content("lost", onePut))
	wantFile(t, dir+"f", content("lost", onePut))
	must.OK(t, appendLine(dir+"link", "lost\n"))

	master.Kill()
	must.OK(t, master.Wipe())
	n.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
	launch(t, master)
	n.awaitServing(t)
	_, err := os.ReadFile(dir + "f")
	wantError(t, err, os.ErrNotExist)
	before.check(t, n.on(t, 0))
	putFile(t, dir+"f", content("new", onePut))
	wantFile(t, dir+"f", content("new", onePut))
	must.OK(t, appendLine(dir+"link", logLine(9, 0)))
	before.check(t, n.on(t, 0))
}
