package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// outages is a cluster with short timeouts, and two mounts.
type outages struct {
	*native

	mount      *Process
	dir, other string
}

// startOutages has the directories on a native path, or on one with that value of the option write.
func startOutages(t *testing.T, mode string, hard bool) *outages {
	t.Helper()
	n, at := prepareNative(t, 1, 1, func(cfg *Config) {
		cfg.Env = append(cfg.Env, "MILLRACE_WORKER_UPLOAD_STALL=2s", "MILLRACE_FUSE_UNMOUNT_TIMEOUT=2s", "MILLRACE_CLIENT_RETRY_FOR=2s",
			"MILLRACE_CLIENT_READ_RETRY_FOR=2s", fmt.Sprint("MILLRACE_FUSE_HARD=", hard))
	}).begin(t), "/scratch"
	if mode != "native" {
		at = "/" + mode
		n.addUFS(t, at, "file://"+t.TempDir(), nil, "write="+mode)
	}
	m := n.mountOn(t, 0)
	return &outages{n, m, m.MountPoint + at + "/", n.mountOn(t, 0).MountPoint + at + "/"}
}

func (o *outages) without(t *testing.T, role string, meanwhile func()) {
	t.Helper()
	p := map[string]*Process{"master": o.Masters()[0], "worker": o.Workers()[0]}[role]
	must.OK(t, p.Pause())
	defer func() { must.OK(t, p.Resume()) }()
	meanwhile()
}

func (o *outages) awaitFile(t *testing.T, name, want string) {
	t.Helper()
	must.Eventually(t, name+" has its bytes", func() bool {
		got, _ := os.ReadFile(o.other + name)
		return string(got) == want
	})
}

// written returns an open file with changes that the mount has not sent.
func (o *outages) written(t *testing.T, name string, flags int) *os.File {
	t.Helper()
	putFile(t, o.dir+name, []byte("old,"))
	f := openFile(t, o.dir+name, os.O_RDWR|flags)
	must.OK(t, second(f.WriteString("before,")))
	return f
}

// eachOutage leaves all but one combination to the full suite.
func eachOutage(t *testing.T, hard bool, test func(t *testing.T, o *outages, role string)) {
	t.Helper()
	for _, mode := range []string{"native", "back", "through"}[:testmode.Size(1, 3)] {
		for _, role := range []string{"worker", "master"}[:testmode.Size(1, 2)] {
			runApart(t, mode+" without "+role, func(t *testing.T) { test(t, startOutages(t, mode, hard), role) })
		}
	}
}

func wantTimeouts(t *testing.T, calls ...func() error) {
	t.Helper()
	var all errgroup.Group
	for i, call := range calls {
		all.Go(func() error {
			if err := call(); !errors.Is(err, unix.EIO) {
				return errors.Join(fmt.Errorf("call %d is not EIO", i), err)
			}
			return nil
		})
	}
	must.OK(t, all.Wait())
}

// awaitSync repeats an fsync, which may still time out just after an outage.
func awaitSync(t *testing.T, f *os.File) {
	t.Helper()
	must.Eventually(t, f.Name()+" is synced", func() bool { return f.Sync() == nil })
}

// fill writes until that fails, and returns what was taken.
func fill(f *os.File) ([]byte, error) {
	data := content("fill", beyondJournal)
	n, err := f.Write(data)
	return data[:n], err
}

func TestATimeoutEndsNoFile(t *testing.T) {
	t.Parallel()
	eachOutage(t, false, func(t *testing.T, o *outages, role string) {
		t.Helper()
		log, state := o.written(t, "log", os.O_APPEND), o.written(t, "state", os.O_TRUNC)
		o.without(t, role, func() { wantTimeouts(t, log.Sync, state.Sync) })
		for _, f := range []*os.File{log, state} {
			awaitSync(t, f)
			must.OK(t, errors.Join(second(f.WriteString("after")), f.Close()))
		}
		wantFile(t, o.other+"log", []byte("old,before,after"))
		wantFile(t, o.other+"state", []byte("before,after"))
	})
}

func TestWritesAndTruncationsThatTimeOut(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, mode := range []string{"native", "back", "through"} {
		runApart(t, mode, func(t *testing.T) {
			o := startOutages(t, mode, false)
			grown, cut, torn := o.written(t, "grown", os.O_APPEND), o.written(t, "cut", os.O_APPEND), o.written(t, "torn", os.O_TRUNC)
			must.OK(t, cut.Sync())
			var taken []byte
			o.without(t, "worker", func() {
				wantTimeouts(t, func() (err error) { taken, err = fill(grown); return err }, func() error { return cut.Truncate(6) },
					func() error { return second(fill(torn)) })
				wantTimeouts(t, func() error { return second(cut.WriteString("refused")) })
			})
			for _, f := range []*os.File{grown, cut} {
				awaitSync(t, f)
				must.OK(t, errors.Join(second(f.WriteString("after")), f.Close()))
			}
			wantFile(t, o.other+"grown", slices.Concat([]byte("old,before,"), taken, []byte("after")))
			wantFile(t, o.other+"cut", []byte("old,beafter"))
			wantError(t, torn.Close(), unix.EIO)
			eventually(t, "the rewrite is kept", func() bool { return strings.Contains(o.run(t, "recovery", "ls"), "torn") })
			wantFile(t, o.other+"torn", []byte("old,"))
		})
	}
}

func TestALateTruncationSparesANewerVersion(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	o := startOutages(t, "native", false)
	f := o.written(t, "f", os.O_APPEND)
	must.OK(t, f.Sync())
	o.without(t, "worker", func() {
		wantError(t, f.Truncate(0), unix.EIO)
		must.OK(t, o.mount.Pause())
	})
	g := openFile(t, o.other+"f", os.O_WRONLY|os.O_APPEND)
	must.OK(t, errors.Join(second(g.WriteString("newer")), g.Close(), o.mount.Resume()))
	_ = f.Close() // it succeeds if the worker has found the truncation in its socket
	if got, err := os.ReadFile(o.other + "f"); !strings.HasSuffix(string(got), "newer") {
		t.Errorf("the file has %q: %v", got, err)
	}
}

func TestNoCloseWaitsForAForgottenWorker(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r := startReplicated(t, 1, 2, func(cfg *Config) {
		noticesSilence(cfg)
		cfg.Env = append(cfg.Env, "MILLRACE_FUSE_HARD=true", "MILLRACE_CLIENT_RETRY_FOR=5s")
	}, "copies=1")
	r.put(t, r.on(t, 1), "/scratch/f", onePut)
	f := rewrite(t, r.mountOn(t, 0).MountPoint+"/scratch/f", content("lost", beyondJournal))
	r.Workers()[0].Kill()
	r.forget(t, r.Workers()[0])
	wantError(t, f.Close(), unix.EIO)
	r.verify(t)
}

func TestAFileThatIsClosedInAnOutageIsCommittedLater(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, role := range []string{"master", "worker"} {
		runApart(t, role, func(t *testing.T) {
			o := startOutages(t, "back", false)
			log, state, again := o.written(t, "log", os.O_APPEND), o.written(t, "state", os.O_TRUNC), o.written(t, "again", os.O_TRUNC)
			o.without(t, role, func() { wantTimeouts(t, log.Close, state.Close, again.Close) })
			must.Eventually(t, "it is written again", func() bool { return os.WriteFile(o.dir+"again", []byte("new"), 0o644) == nil })
			o.awaitFile(t, "log", "old,before,")
			o.awaitFile(t, "state", "before,")
			o.run(t, "flush", "/back")
			wantFile(t, o.other+"again", []byte("new"))
		})
	}
}

// Under write-through a failed close leaves the old object. Shells ignore that, so the worker has to store the new one.
func TestAFileThatIsClosedWithoutItsWorkerIsStoredLater(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	o, rest := startOutages(t, "through", false), content("large", 5<<20+7)
	log, state, large := o.written(t, "log", os.O_APPEND), o.written(t, "state", os.O_TRUNC), o.written(t, "large", os.O_TRUNC)
	must.OK(t, second(large.Write(rest)))
	empty, locked := o.written(t, "empty", os.O_TRUNC), o.written(t, "locked", os.O_TRUNC)
	must.OK(t, errors.Join(empty.Truncate(0), unix.Flock(int(locked.Fd()), unix.LOCK_EX)))
	o.Workers()[0].Kill()
	closeAll := func(closes ...func() error) {
		wantTimeouts(t, closes...)
		eventually(t, "they are released", func() bool {
			n, err := o.mount.Metric(t.Context(), "millrace_fuse_writing_files")
			return err == nil && n == 0
		})
	}
	closeAll(log.Close, state.Close, large.Close, empty.Close, locked.Close)
	log, state = openFile(t, o.dir+"log", os.O_WRONLY|os.O_APPEND), openFile(t, o.dir+"state", os.O_WRONLY|os.O_TRUNC)
	must.OK(t, errors.Join(second(log.WriteString("again")), second(state.WriteString("again"))))
	closeAll(log.Close, state.Close)
	wantRefusal(t, remount(t, o.mount, o.mount.Program.Binary), "keep it for recovery")
	must.OK(t, o.Workers()[0].Start())
	for name, want := range map[string]string{"log": "old,before,again", "state": "again", "large": "before," + string(rest), "empty": ""} {
		o.awaitFile(t, name, want)
	}
	wantFile(t, o.other+"locked", []byte("old,")) // its lock may be another's by now
	must.OK(t, hasAll(o.run(t, "recovery", "ls"), "/locked"))
	eventually(t, "it is remounted", func() bool { return remount(t, o.mount, o.mount.Program.Binary) == nil })
}

func TestALockStaysUntilItsLateCommit(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, mode := range []string{"native", "through"} {
		runApart(t, mode, func(t *testing.T) {
			o := startOutages(t, mode, false)
			f := o.written(t, "f", os.O_APPEND)
			next := openFile(t, o.other+"f", os.O_RDWR)
			lock := func(f *os.File, how int) error { return unix.Flock(int(f.Fd()), how|unix.LOCK_NB) }
			must.OK(t, lock(f, unix.LOCK_EX))
			must.OK(t, second(f.WriteString("locked")))
			o.without(t, "worker", func() {
				wantError(t, lock(f, unix.LOCK_UN), unix.EIO)
				wantError(t, lock(next, unix.LOCK_EX), unix.EAGAIN)
			})
			must.Eventually(t, "the lock is free", func() bool { return lock(next, unix.LOCK_EX) == nil })
			wantBytes(t, next, []byte("old,before,locked"))
		})
	}
}

// job starts a script, and returns at its first output. It reads a line when proceed is called.
func (o *outages) job(t *testing.T, script string) (_ *exec.Cmd, proceed func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `cd "$0"; `+script, o.dir)
	in, err := cmd.StdinPipe()
	must.OK(t, err)
	out, err := cmd.StdoutPipe()
	must.OK(t, errors.Join(err, cmd.Start()))
	must.OK(t, second(out.Read(make([]byte, 1))))
	return cmd, func() { must.OK(t, second(fmt.Fprintln(in))) }
}

func TestHardMount(t *testing.T) {
	t.Parallel()
	eachOutage(t, true, func(t *testing.T, o *outages, role string) {
		t.Helper()
		var all []*exec.Cmd
		var starts []func()
		for _, script := range []string{
			`exec 3>&1 >closing; printf a; echo >&3; read x; exec >&-; read x`,
			`exec 3>&1 >exiting; printf b; echo >&3; read x; read x`,
			`mkdir d; printf old >d/f; echo; read x; cp d/f d/tmp; sync d/tmp; mv d/tmp d/copy; flock d/copy ls d`,
		} {
			cmd, proceed := o.job(t, script)
			all, starts = append(all, cmd), append(starts, proceed)
		}
		o.without(t, role, func() {
			for _, proceed := range starts {
				proceed()
			}
			eventually(t, "calls outlast their timeout", func() bool { return strings.Contains(o.mount.LogTail(), "still trying") })
			var ended atomic.Int32
			for _, cmd := range all[:2] {
				must.OK(t, cmd.Process.Signal(unix.SIGTERM))
				go func() { _ = cmd.Wait(); ended.Add(1) }()
			}
			must.Eventually(t, "the killed programs end", func() bool { return ended.Load() == 2 })
		})
		must.OK(t, all[2].Wait())
		for name, want := range map[string]string{"closing": "a", "exiting": "b", "d/copy": "old"} {
			o.awaitFile(t, name, want)
		}
	})
}

func TestAHardMountStopsInAnOutage(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	o := startOutages(t, "native", true)
	cmd, proceed := o.job(t, `exec 3>&1 >f; printf a; echo >&3; read x; mkdir d`)
	o.without(t, "master", func() {
		proceed()
		eventually(t, "it waits", func() bool { return strings.Contains(o.mount.LogTail(), "still trying") })
		must.OK(t, o.mount.Terminate(waitTimeout))
		if cmd.Wait() == nil {
			t.Error("the program has got no error")
		}
	})
}

// TestChangesOutliveTheSessionOfTheirMount cuts a mount off in the middle of changes that fail if they are made twice.
func TestChangesOutliveTheSessionOfTheirMount(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r, network, points := startOnFourHosts(t, "MILLRACE_FUSE_HARD=true", "MILLRACE_CLIENT_RETRY_FOR=5s")
	o := &outages{dir: points[0] + "/scratch/", other: points[1] + "/scratch/"}
	f := o.written(t, "f", os.O_TRUNC)
	var all errgroup.Group
	var rounds atomic.Int32
	var over atomic.Bool
	for i := range 16 {
		dir := fmt.Sprint(o.dir, i)
		must.OK(t, os.Mkdir(dir, 0o755))
		all.Go(func() (err error) {
			for ; err == nil && !over.Load(); rounds.Add(1) {
				err = errors.Join(unix.Mkdir(dir+"/a", 0o755), unix.Rename(dir+"/a", dir+"/b"), unix.Rmdir(dir+"/b"))
			}
			return err
		})
	}
	must.Eventually(t, "they are busy", func() bool { return rounds.Load() > 100 })
	heal, err := network.Isolate(t.Context(), "host-0")
	must.OK(t, err)
	eventually(t, "the sessions of its mount and worker expire", func() bool {
		return strings.Count(r.Masters()[1].LogTail()+r.Masters()[2].LogTail(), "a session has expired") >= 2
	})
	over.Store(true)
	must.OK(t, errors.Join(heal(t.Context()), all.Wait(), f.Close()))
	wantFile(t, o.other+"f", []byte("before,"))
}

func TestLocksOutliveALeaderOnTheirOwnHost(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r, _, points := startOnFourHosts(t)
	var files []*os.File
	for round := range 4 {
		if next := r.Masters()[round%2]; next != r.leader(t) {
			r.run(t, "masters", "transfer", next.Name)
		}
		for i, point := range points {
			f := openFile(t, fmt.Sprint(point, "/scratch/", round, "-", i), os.O_RDWR|os.O_CREATE)
			must.OK(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
			files = append(files, f)
		}
		for _, f := range files {
			must.OK(t, errors.Join(second(f.WriteString("x")), f.Sync()))
		}
	}
}
