package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/session"
	"millrace/internal/testmode"
	"millrace/internal/wait"
	"millrace/test/harness"
	"millrace/test/opener"
)

const tryLock = unix.LOCK_EX | unix.LOCK_NB

// program starts a process with locks and a session (setsid) of its own.
func program(t *testing.T) opener.Process {
	t.Helper()
	p, err := opener.Start(t.Context())
	must.OK(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func openIn(t *testing.T, p opener.Process, path string, flags int) opener.File {
	t.Helper()
	f, err := p.Open(path, flags)
	must.OK(t, err)
	return f
}

// later begins a call that may block, and returns a wait for its outcome.
func later(t *testing.T, call func() error) (outcome func() error) {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- call() }()
	return func() error {
		select {
		case err := <-done:
			return err
		case <-bounded(t).Done():
			return errors.New("the call does not return")
		}
	}
}

// lockFile is a file for one kind of lock. It has the bytes "old" at first.
type lockFile struct {
	path string
	kind opener.Kind
}

// lockFiles makes one of each kind with each prefix.
func (w *writing) lockFiles(t *testing.T, prefixes ...string) (all []lockFile) {
	t.Helper()
	cl := w.on(t, 0)
	for _, prefix := range prefixes {
		for _, kind := range opener.Kinds() {
			all = append(all, lockFile{prefix + string(kind), kind})
			must.OK(t, writeWhole(bounded(t), cl, prefix+string(kind), []byte("old")))
		}
	}
	return all
}

// contender is a program that has a lockFile open.
type contender struct {
	opener.File
	lockFile
}

func (c contender) lock(how int) error { return c.Lock(c.kind, how) }

// tryLocks starts a contender for each file, whose first try has that outcome.
func tryLocks(t *testing.T, point string, files []lockFile, flags int, want error) (all []contender) {
	t.Helper()
	for _, f := range files {
		c := contender{openIn(t, program(t), point+f.path, flags), f}
		wantError(t, c.lock(tryLock), want)
		all = append(all, c)
	}
	return all
}

// takeOver waits for the locks, finds one text in each file, and writes another.
func takeOver(t *testing.T, all []contender, finds, writes string) {
	t.Helper()
	for _, c := range all {
		must.OK(t, later(t, func() error { return c.lock(unix.LOCK_EX) })())
		if got, err := c.ReadAll(); string(got) != finds || err != nil {
			t.Errorf("the next holder of %s reads %q (%v), want %q", c.path, got, err, finds)
		}
		must.OK(t, errors.Join(c.Pwrite([]byte(writes), 0), c.lock(unix.LOCK_UN)))
	}
}

func locksAt(t *testing.T, cl *client.Client, path string) []client.HeldLock {
	t.Helper()
	held, err := cl.Locks(bounded(t), path)
	must.OK(t, err)
	return held
}

// treeAt returns the names, modes and bytes below a directory.
func treeAt(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must.OK(t, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, readErr := os.ReadFile(p)
		info, err := os.Stat(p) // it is up to date after the open
		if err = errors.Join(readErr, err); err == nil {
			all[strings.TrimPrefix(p, dir)] = fmt.Sprint(info.Mode(), " ", string(data))
		}
		return err
	}))
	return all
}

// TestLocksOfMountsThatFail pauses one mount and kills another, for the same lease.
func TestLocksOfMountsThatFail(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, func(cfg *Config) {
		roomForDrafts(cfg)
		cfg.Env = []string{"MILLRACE_FUSE_UNMOUNT_TIMEOUT=100ms"}
	}).begin(t)
	n.writing = *n.bindBucket(t)
	paused, killed, next, cl := n.mount(t), n.mount(t), n.mount(t), n.on(t, 0)

	files := n.lockFiles(t, "/scratch/ended/", "/ended-")
	tryLocks(t, killed.MountPoint, files, os.O_RDWR, nil)
	must.OK(t, killed.Terminate(waitTimeout))
	tryLocks(t, next.MountPoint, files, os.O_RDWR, nil)
	launch(t, killed)

	files = n.lockFiles(t, "/scratch/killed/", "/killed-")
	tryLocks(t, killed.MountPoint, files, os.O_RDWR, nil)
	heirs := tryLocks(t, next.MountPoint, files, os.O_RDWR, unix.EAGAIN)

	// The heirs open first: later, their opens would have the losers commit their truncations.
	files = n.lockFiles(t, "/scratch/early/", "/early-", "/scratch/late/", "/late-")
	for _, f := range files {
		heirs = append(heirs, contender{openIn(t, program(t), next.MountPoint+f.path, os.O_RDWR), f})
	}
	losers := tryLocks(t, paused.MountPoint, files, os.O_RDWR|os.O_TRUNC, nil)
	for _, heir := range heirs {
		wantError(t, heir.lock(tryLock), unix.EAGAIN)
	}
	for _, l := range losers {
		must.OK(t, errors.Join(l.Pwrite([]byte("the loser's"), 0), second(l.ReadAll()))) // the kernel has the page now
	}
	loser, dir := losers[0].Opener, paused.MountPoint+"/scratch/"
	early, late := n.changesBy(t, loser, dir, "early"), n.changesBy(t, loser, dir, "late")
	must.OK(t, writeWhole(bounded(t), cl, "/scratch/log", []byte("old")))
	log := openIn(t, loser, dir+"log", os.O_WRONLY|os.O_APPEND)
	must.OK(t, second(log.Write([]byte("committed by time"))))

	killed.Kill()
	must.OK(t, paused.Pause())
	for _, l := range losers[:4] {
		early["unlock "+l.path] = func() error { return l.lock(unix.LOCK_UN) }
	}
	early["unlock "+losers[0].path] = losers[0].Sync // an unlock would end the fence of its other calls
	for what, call := range early {
		early[what] = later(t, call)
	}
	takeOver(t, heirs, "old", "next")
	want := treeAt(t, next.MountPoint+"/scratch")

	must.OK(t, paused.Resume())
	wantFenced(t, early)
	eventually(t, "the mount counts all lost locks", func() bool {
		lost, _ := paused.Metric(t.Context(), "millrace_fuse_locks_lost_total")
		return int(lost) == len(losers)
	})
	wantFenced(t, late)
	for _, l := range losers[4:] {
		wantFenced(t, map[string]func() error{"read " + l.path: func() error { return second(l.ReadAll()) }})
		wantError(t, l.Pwrite([]byte("x"), 0), unix.EIO)
		wantError(t, l.lock(unix.LOCK_SH), unix.EIO)
		wantError(t, l.Sync(), unix.EIO)
		wantError(t, l.Close(), unix.EIO)
	}
	eventually(t, "the commit by time is refused", func() bool {
		text, _ := os.ReadFile(paused.LogFile())
		return strings.Contains(string(text), "/scratch/log")
	})

	// Others go on at once, and the loser when it has closed. What it wrote before stays refused.
	must.OK(t, program(t).Shell("printf new >"+dir+"bystander"))
	wantError(t, losers[0].Close(), unix.EIO)
	must.OK(t, harness.Until(bounded(t), func() error { return loser.Shell("printf new >" + dir + "again") })) // the last close is asynchronous
	wantError(t, log.Close(), unix.EIO)
	for _, l := range losers[1:4] {
		_ = l.Close() // its unlock has reported the loss
	}
	got := treeAt(t, n.mount(t).MountPoint+"/scratch")
	for _, name := range []string{"/bystander", "/again"} {
		if want[name] = got[name]; !strings.HasSuffix(got[name], " new") {
			t.Errorf("%s is %q", name, got[name])
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the tree has changed:\n%s", diff)
	}
	for path, id := range n.unstored(t, "/early-fcntl", "/early-flock", "/late-fcntl", "/late-flock") {
		if n.holds(t, path, []byte("next")); n.run(t, "recovery", "cat", id) != "the loser's" {
			t.Errorf("recovery lacks the loser's bytes of %s", path)
		}
	}
	takeOver(t, tryLocks(t, paused.MountPoint, files, os.O_RDWR, nil), "next", "last")
}

// TestLocksOfAHostThatIsCutOff takes the network from a host with a master, a worker and a mount, whose
// programs go on running.
func TestLocksOfAHostThatIsCutOff(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r, network, points := startOnFourHosts(t)
	files := r.lockFiles(t, "/scratch/")
	losers := tryLocks(t, points[0], files, os.O_RDWR, nil)
	heirs := tryLocks(t, points[1], files, os.O_RDWR, unix.EAGAIN)
	heal, err := network.Isolate(t.Context(), "host-0")
	must.OK(t, err)
	calls := map[string]func() error{}
	for _, l := range losers {
		calls["write and sync "+l.path] = later(t, func() error { return errors.Join(l.Pwrite([]byte("the loser's"), 0), l.Sync()) })
	}
	takeOver(t, heirs, "old", "next")

	must.OK(t, heal(t.Context()))
	wantFenced(t, calls)
	for _, l := range losers {
		wantError(t, l.Close(), unix.EIO)
	}
	var again []contender
	for _, f := range files {
		again = append(again, contender{openIn(t, program(t), points[0]+f.path, os.O_RDWR), f})
	}
	takeOver(t, again, "next", "last")
}

// changesBy returns calls of a program that change other files than those it has locked. Each has a
// directory of its own, so that the kernel sends them all at once.
func (n *native) changesBy(t *testing.T, p opener.Process, root, name string) map[string]func() error {
	t.Helper()
	cl := n.on(t, 0)
	file := func(dir string) string {
		must.OK(t, writeWhole(bounded(t), cl, "/scratch/"+name+"/"+dir+"/f", []byte("old")))
		must.OK(t, second(os.Stat(root+name+"/"+dir+"/f"))) // the kernel knows the name now
		return root + name + "/" + dir + "/f"
	}
	written, rewritten := openIn(t, p, file("written"), os.O_WRONLY), openIn(t, p, file("rewritten"), os.O_WRONLY)
	must.OK(t, written.Pwrite([]byte("lost"), 0))
	child, descendant, renamed, removed, hidden := file("child"), file("descendant"), file("renamed"), file("removed"), file("hidden")
	shell := func(script string) func() error {
		return func() error {
			err := p.Shell(script)
			if err != nil && strings.Contains(err.Error(), "Input/output error") {
				err = unix.EIO
			}
			return err
		}
	}
	return map[string]func() error{
		"close":           written.Close,
		"write and close": func() error { return errors.Join(rewritten.Pwrite([]byte("lost"), 0), rewritten.Close()) },
		"rename":          func() error { return p.Rename(renamed, renamed+"2") },
		"unlink":          func() error { return p.Unlink(removed) },
		"chmod":           func() error { return p.Chmod(hidden, 0o400) },
		"child":           shell("LC_ALL=C truncate -s 1 " + child),
		"descendant":      shell("LC_ALL=C setsid -w mkdir " + descendant + "2"),
	}
}

func wantFenced(t *testing.T, calls map[string]func() error) {
	t.Helper()
	for what, call := range calls {
		if err := call(); !errors.Is(err, unix.EIO) {
			t.Errorf("%s: got %v, want EIO", what, err)
		}
	}
}

// TestLocksOutlastTheMasters kills the leader, and then takes all masters away for longer than a lease.
func TestLocksOutlastTheMasters(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for name, outage := range map[string]struct{ begin, end func(*Process) error }{
		"paused": {(*Process).Pause, (*Process).Resume},
		"killed": {func(p *Process) error { p.Kill(); return nil }, (*Process).Start},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := prepareNative(t, 3, 1, func(cfg *Config) { cfg.Env = []string{"MILLRACE_CLIENT_RETRY_FOR=" + waitTimeout.String()} }).begin(t)
			n.source(t, 0, 0, "write=through")
			first, next := n.mountOn(t, 0), n.mountOn(t, 0)
			hasty, err := n.AddMount()
			must.OK(t, err)
			hasty.Setenv("MILLRACE_CLIENT_RETRY_FOR=5s")
			launch(t, hasty)
			kept, freed := n.lockFiles(t, "/scratch/kept-", "/kept-"), n.lockFiles(t, "/scratch/freed-", "/freed-")
			holders, leavers := tryLocks(t, first.MountPoint, kept, os.O_RDWR, nil), tryLocks(t, hasty.MountPoint, freed, os.O_RDWR, nil)
			refused := tryLocks(t, hasty.MountPoint, kept, os.O_RDWR, unix.EAGAIN)

			leader := n.leader(t)
			leader.Kill()
			heirs := tryLocks(t, next.MountPoint, kept, os.O_RDWR, unix.EAGAIN)
			waiters := tryLocks(t, next.MountPoint, freed, os.O_RDWR, unix.EAGAIN)

			for _, p := range n.Followers(leader) {
				must.OK(t, outage.begin(p))
			}
			var unlocks, locks []func() error
			for i := range kept {
				unlocks = append(unlocks, later(t, func() error { return leavers[i].lock(unix.LOCK_UN) }))
				locks = append(locks, later(t, func() error { return refused[i].lock(tryLock) }))
			}
			must.OK(t, wait.For(t.Context(), session.Lease+2*session.RenewEvery))
			for i := range kept {
				must.OK(t, unlocks[i]())
				wantError(t, locks[i](), unix.ENOLCK)
			}
			for _, p := range n.Followers(leader) {
				must.OK(t, outage.end(p))
			}
			n.leader(t)

			takeOver(t, waiters, "old", "next")
			for i, h := range holders {
				wantError(t, heirs[i].lock(tryLock), unix.EAGAIN)
				must.OK(t, errors.Join(h.Pwrite([]byte("kept"), 0), h.lock(unix.LOCK_UN)))
			}
			takeOver(t, heirs, "kept", "next")
			eventually(t, "the calls that failed leave no lock", func() bool { return len(locksAt(t, n.on(t, 0), "/")) == 0 })
		})
	}
}

// TestRestoreEndsLocks goes back to a backup that has the locks of one mount, and lacks those of another.
func TestRestoreEndsLocks(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{"native": "/scratch/", "through": "/"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := prepareNative(t, 1, 1, nil)
			must.OK(t, n.Start(bounded(t)))
			if n.source(t, 0, 0, "write=through"); name == "native" {
				n.bind(t, "/scratch")
			}
			files, master, backup := n.lockFiles(t, dir+"before-", dir+"after-"), n.Masters()[0], filepath.Join(t.TempDir(), "backup")
			losers := tryLocks(t, n.mountOn(t, 0).MountPoint, files[:2], os.O_RDWR, nil)
			n.run(t, "masters", "backup", backup)
			losers = append(losers, tryLocks(t, n.mountOn(t, 0).MountPoint, files[2:], os.O_RDWR, nil)...)
			for _, l := range losers {
				must.OK(t, l.Pwrite([]byte("lost"), 0))
			}

			master.Kill()
			must.OK(t, master.Wipe())
			n.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
			launch(t, master)
			if left := locksAt(t, n.on(t, 0), "/"); len(left) > 0 {
				t.Errorf("the restore has left %+v", left)
			}
			n.awaitServing(t)
			heirs := tryLocks(t, n.mountOn(t, 0).MountPoint, files, os.O_RDWR, nil)
			for i, l := range losers {
				wantError(t, l.Close(), unix.EIO)
				if got, err := heirs[i].ReadAll(); string(got) != "old" {
					t.Errorf("%s has %q (%v)", l.path, got, err)
				}
				wantPath(t, n.on(t, 0), l.path, []byte("old"))
			}
		})
	}
}

// SQLite never locks its log, which the lock of the index has to protect.
func TestLostWALIndexFencesTheLog(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 1, 1, roomForDrafts).begin(t)
	n.writing = *n.bindBucket(t)
	paused, next := n.mount(t), n.mount(t)
	databases, loser := []string{"/db", "/scratch/db"}, program(t)
	var indexes, logs []opener.File
	for _, db := range databases {
		putFile(t, next.MountPoint+db+"-shm", []byte("old"))
		putFile(t, next.MountPoint+db+"-wal", []byte("old"))
		index, log := openIn(t, loser, paused.MountPoint+db+"-shm", os.O_RDWR), openIn(t, loser, paused.MountPoint+db+"-wal", os.O_RDWR)
		must.OK(t, errors.Join(index.Lock(opener.Fcntl, unix.LOCK_SH), log.Pwrite([]byte("the loser's"), 0)))
		indexes, logs = append(indexes, index), append(logs, log)
	}
	must.OK(t, paused.Pause())
	for _, db := range databases {
		index := openIn(t, program(t), next.MountPoint+db+"-shm", os.O_RDWR)
		must.OK(t, later(t, func() error { return index.Lock(opener.Fcntl, unix.LOCK_SH) })())
	}
	must.OK(t, paused.Resume())
	for i, db := range databases {
		wantError(t, indexes[i].Close(), unix.EIO)
		wantError(t, logs[i].Close(), unix.EIO)
		wantFile(t, next.MountPoint+db+"-wal", []byte("old"))
	}
}
