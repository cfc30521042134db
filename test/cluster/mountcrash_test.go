package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/internal/wait"
)

func crashMount(t *testing.T, mount *Process) {
	t.Helper()
	pause, err := mount.Crash(bounded(t))
	must.OK(t, err)
	t.Log("a pause of", pause)
}

func crashUses() []use {
	return []use{useLostWriters, useSyncedWriter, useReaders, useObjectReader, useRemovedReader, useDirectory, useLocks}
}

func useLostWriters(t *testing.T, dir, other string) func() {
	t.Helper()
	old, data := []byte("old,"), content("checkpoint", 5<<20+7)
	putFile(t, dir+"rewritten", old)
	rewritten, scratch := openFile(t, dir+"rewritten", os.O_RDWR|os.O_TRUNC), openFile(t, dir+"scratch", os.O_RDWR|os.O_CREATE)
	must.OK(t, errors.Join(second(rewritten.Write(data)), os.Remove(dir+"scratch"), second(scratch.Write(old))))
	return func() {
		wantFile(t, other+"rewritten", old)
		wantFile(t, dir+"rewritten", old)
		if !strings.Contains(t.Name(), "through") { // there the name has its old version back
			wantError(t, os.Rename(dir+"rewritten", dir+"final"), unix.EIO)
		}
		putFile(t, dir+"rewritten", data[1:])
		for _, f := range []*os.File{rewritten, scratch} {
			wantError(t, second(f.Stat()), unix.ESTALE)
			for _, err := range []error{second(f.ReadAt(make([]byte, 1), 0)), f.Sync(), second(f.Write(old)), f.Truncate(1), f.Close()} {
				wantError(t, err, unix.EIO)
			}
		}
		wantFile(t, other+"rewritten", data[1:])
	}
}

func useSyncedWriter(t *testing.T, dir, other string) func() {
	t.Helper()
	log := openFile(t, dir+"new", os.O_RDWR|os.O_CREATE|os.O_APPEND)
	before, err := log.Stat()
	must.OK(t, errors.Join(err, second(log.WriteString("before,")), log.Sync(), os.Rename(dir+"new", dir+"log")))
	follower := openFile(t, dir+"log", os.O_RDONLY)
	return func() {
		must.OK(t, second(log.WriteString("after")))
		wantOpen(t, follower, []byte("before,after"))
		must.OK(t, errors.Join(log.Close(), follower.Close()))
		wantFile(t, other+"log", []byte("before,after"))
		if after, err := os.Stat(dir + "log"); !os.SameFile(before, after) {
			t.Errorf("the log has another inode number: %v", err)
		}
	}
}

func useRemovedReader(t *testing.T, dir, _ string) func() {
	t.Helper()
	data := content("removed", 3<<20)
	putFile(t, dir+"read", data)
	f := openFile(t, dir+"read", os.O_RDONLY)
	m, err := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_READ, unix.MAP_SHARED)
	must.OK(t, errors.Join(err, os.Remove(dir+"read")))
	return func() {
		if wantOpen(t, f, data); !t.Failed() && !bytes.Equal(m, data) {
			t.Error("the mapping has other bytes")
		}
		must.OK(t, errors.Join(unix.Munmap(m), f.Close()))
	}
}

func wantNothingOpen(t *testing.T, mount *Process) {
	t.Helper()
	for _, name := range []string{"open_files", "open_dirs", "writing_files", "locks"} {
		eventually(t, "the mount has no "+name, func() bool {
			n, err := mount.Metric(t.Context(), "millrace_fuse_"+name)
			return err == nil && n == 0
		})
	}
}

func TestCrashKeepsWhatIsOpen(t *testing.T) {
	t.Parallel()
	eachRemount(t, func(t *testing.T, o *outages) {
		t.Helper()
		check := beginUses(t, o.dir, o.other, crashUses()...)
		crashMount(t, o.mount)
		crashMount(t, o.mount)
		if testmode.Size(0, 1) > 0 {
			eventually(t, "it is remounted", func() bool { return remount(t, o.mount, o.mount.Program.Binary) == nil })
			crashMount(t, o.mount)
		}
		check()
		wantNothingOpen(t, o.mount)
	})
}

func TestCrashDuringACommitWithoutMasters(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	o := startOutages(t, "native", true)
	log, done := o.written(t, "log", os.O_APPEND|os.O_SYNC), make(chan error)
	must.OK(t, o.Masters()[0].Pause())
	written := func() float64 { n, _ := o.mount.Metric(t.Context(), "millrace_fuse_written_bytes_total"); return n }
	before := written()
	go func() { done <- second(log.WriteString("once")) }()
	must.Eventually(t, "the mount has the write", func() bool { return written() > before })
	crashMount(t, o.mount)
	wantError(t, <-done, unix.EIO)
	must.OK(t, o.Masters()[0].Resume())
	wantError(t, log.Close(), unix.EIO)
	next := openFile(t, o.dir+"log", os.O_WRONLY|os.O_APPEND)
	must.OK(t, errors.Join(second(next.WriteString(".")), next.Close()))
	if got, err := os.ReadFile(o.other + "log"); string(got) != "old,before,." && string(got) != "old,before,once." {
		t.Errorf("the log has %q: %v", got, err)
	}
}

// appendUnderLock returns the lines that were confirmed, and counts them meanwhile. Each says where it belongs.
func appendUnderLock(name string, done *atomic.Bool, count *atomic.Int64) (confirmed []string, _ error) {
	for !done.Load() {
		var info os.FileInfo
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err == nil {
			err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		}
		if err == nil {
			info, err = f.Stat()
		}
		var line string
		if err == nil {
			line = fmt.Sprintln(info.Size(), rand.Uint64())
			_, err = f.WriteAt([]byte(line), info.Size())
		}
		if err = cmp.Or(err, f.Close()); err == nil {
			confirmed = append(confirmed, line)
			count.Add(1)
		} else if !errors.Is(err, unix.EIO) && !errors.Is(err, unix.ESTALE) && !errors.Is(err, unix.EINTR) {
			return nil, err
		}
	}
	return confirmed, nil
}

func TestCrashesUnderLoad(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	eachRemount(t, func(t *testing.T, o *outages) {
		t.Helper()
		var done atomic.Bool
		defer done.Store(true)
		var all errgroup.Group
		putFile(t, o.dir+"lines", nil)
		var confirmed [3][]string
		var counts [3]atomic.Int64
		for i, dir := range []string{o.dir, o.dir, o.other} {
			all.Go(func() (err error) {
				confirmed[i], err = appendUnderLock(dir+"lines", &done, &counts[i])
				return err
			})
		}
		all.Go(func() error {
			for i := 0; !done.Load(); i++ {
				if err := churn(fmt.Sprint(o.dir, i), &done); err != nil && !errors.Is(err, unix.EIO) {
					return err
				}
			}
			return nil
		})
		for range 5 {
			for range 3 {
				must.OK(t, wait.For(t.Context(), rand.N(150*time.Millisecond)))
				crashMount(t, o.mount)
			}
			here := func() int64 { return counts[0].Load() + counts[1].Load() }
			before := here()
			must.Eventually(t, "the mount confirms a line again", func() bool { return here() > before })
		}
		done.Store(true)
		must.OK(t, all.Wait())
		got, err := os.ReadFile(o.other + "lines")
		for _, line := range slices.Concat(confirmed[:]...) {
			if n := bytes.Count(got, []byte(line)); n != 1 {
				t.Fatalf("%q was confirmed, and is there %d times: %v", line, n, err)
			}
		}
	})
}

// notificationWaits reports whether a thread of a mount waits for the kernel's lock of a directory.
func notificationWaits(mount *Process) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/wchan", mount.ServingPID()))
	return slices.ContainsFunc(threads, func(name string) bool {
		in, _ := os.ReadFile(name)
		return bytes.Contains(in, []byte("fuse_reverse_inval")) || bytes.Contains(in, []byte("rwsem_down_write"))
	})
}

// A mkdir holds its directory's lock while it waits for a paused mount. A notification that waits for that lock keeps
// the killed process from ending, and with it the locks of its master and its worker.
func TestCrashOfAProcessThatCannotEnd(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	up, other, dir := startUp(t, "--ufs-opt write=through")
	t.Cleanup(func() { _ = other.Resume() })
	var calls errgroup.Group // which are in flight, and may fail
	var made string
	// The mkdir waits for only 2 s, and the kernel may have dropped the name of the file before. So it can take several rounds.
	must.Eventually(t, "a notification waits", func() (waits bool) {
		must.OK(t, errors.Join(calls.Wait(), other.Resume()))
		made = fmt.Sprint("/d", rand.Uint64())
		putFile(t, dir+"/one/f", []byte(made))
		must.Eventually(t, "the other mount has caught up", func() bool {
			got, _ := os.ReadFile(dir + "/two/f")
			return string(got) == made
		})
		wantFile(t, dir+"/one/f", []byte(made))
		must.OK(t, other.Pause())
		var returned atomic.Bool
		calls.Go(func() error {
			defer returned.Store(true)
			return os.Mkdir(dir+"/one"+made, 0o755)
		})
		must.Eventually(t, "it is made", func() bool { return second(os.Stat(strings.TrimPrefix(up.URI, "file://")+made)) == nil })
		calls.Go(func() error { return second(up.Run(t.Context(), "rm", "/f")) })
		must.Eventually(t, "a notification waits, or the mkdir returns", func() bool {
			waits = notificationWaits(up.Process)
			return waits || returned.Load()
		})
		return waits
	})
	crashMount(t, up.Process)
	must.OK(t, other.Resume())
	t.Log(calls.Wait())
	must.OK(t, second(os.Stat(dir+"/one"+made)))
}
