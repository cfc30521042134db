package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/internal/wait"
	launcher "millrace/launch"
	"millrace/launch/process"
	"millrace/test/harness"
)

func remount(t *testing.T, mount *Process, binary string) error {
	t.Helper()
	_, pause, err := launcher.Remount(bounded(t), mount.MountPoint, binary, "")
	t.Log("a pause of", pause)
	return err
}

// otherBinary returns a script that runs before millrace, but not before the check.
func otherBinary(t *testing.T, mount *Process, before string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "millrace")
	must.OK(t, os.WriteFile(name, fmt.Appendf(nil, "#!/bin/sh\n[ -n \"$_MILLRACE_UPGRADE_CHECK\" ] || { %s; }\nexec %q \"$@\"\n", before, mount.Program.Binary), 0o755))
	return name
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func eachRemount(t *testing.T, test func(*testing.T, *outages)) {
	t.Helper()
	for _, options := range []string{"HARD=false", "HARD=true", "PASSTHROUGH=off"}[:testmode.Size(1, 3)] {
		runApart(t, options, func(t *testing.T) {
			n := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Env = append(cfg.Env, "MILLRACE_FUSE_"+options) }).begin(t)
			for _, mode := range []string{"back", "through"} {
				dir := t.TempDir()
				putFile(t, filepath.Join(dir, "object"), []byte("object"))
				n.addUFS(t, "/"+mode, "file://"+dir, nil, "write="+mode)
			}
			m, other := n.mountOn(t, 0), n.mountOn(t, 0)
			for _, at := range []string{"scratch/", "back/", "through/"} {
				t.Run(at, func(t *testing.T) { test(t, &outages{n, m, m.MountPoint + "/" + at, other.MountPoint + "/" + at}) })
			}
		})
	}
}

func TestRemountKeepsWhatIsOpen(t *testing.T) {
	t.Parallel()
	eachRemount(t, func(t *testing.T, o *outages) {
		t.Helper()
		check := beginUses(t, o.dir, o.other)
		mark := filepath.Join(t.TempDir(), "ran")
		must.OK(t, remount(t, o.mount, otherBinary(t, o.mount, fmt.Sprintf("echo $$ >%q", mark))))
		wantFile(t, mark, fmt.Appendln(nil, o.mount.ServingPID()))
		wantRefusal(t, remount(t, o.mount, "/bin/true"), "cannot take over")
		wantRefusal(t, remount(t, o.mount, otherBinary(t, o.mount, `set -- "$@" --unknown`)), "the old one continues: unknown flag")
		wantRefusal(t, remount(t, o.mount, otherBinary(t, o.mount, `kill -9 $$`)), "has crashed (signal: killed), so the old one continues")
		check()
	})
}

func TestRemountToABinaryThatHangs(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	o := startOutages(t, "native", true)
	check, pipe := beginUses(t, o.dir, o.other), filepath.Join(t.TempDir(), "pipe")
	must.OK(t, unix.Mkfifo(pipe, 0o600))
	wantRefusal(t, remount(t, o.mount, otherBinary(t, o.mount, `set -- "$@" --config `+pipe)), "not ready within")
	check()
}

func TestRemountIsRefusedWhileCallsWait(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	o := startOutages(t, "native", false)
	f := o.written(t, "f", os.O_APPEND)
	o.without(t, "worker", func() {
		wantTimeouts(t, f.Sync)
		wantRefusal(t, remount(t, o.mount, o.mount.Program.Binary), "/scratch/f")
	})
	eventually(t, "it is remounted", func() bool { return remount(t, o.mount, o.mount.Program.Binary) == nil })
	must.OK(t, errors.Join(second(f.WriteString("after")), f.Close()))
	wantFile(t, o.other+"f", []byte("old,before,after"))
}

// churn makes changes that fail or show if one is made twice, until done.
func churn(dir string, done *atomic.Bool) error {
	var want []byte
	err := os.Mkdir(dir, 0o755)
	log, failed := os.OpenFile(dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	for err = errors.Join(err, failed); err == nil && !done.Load(); {
		line := fmt.Appendln(nil, len(want))
		data := bytes.Repeat(line, 1+len(want)*7919%500_000)
		want = append(want, line...)
		err = errors.Join(second(log.Write(line)), os.Mkdir(dir+"/d", 0o755), os.WriteFile(dir+"/d/f", data, 0o644), os.Rename(dir+"/d/f", dir+"/f"), os.Remove(dir+"/d"), second(os.ReadDir(dir)))
		if got, failed := os.ReadFile(dir + "/f"); !bytes.Equal(got, data) {
			err = errors.Join(err, failed, errors.New("a file has other bytes"))
		}
	}
	err = errors.Join(err, log.Close())
	if got, failed := os.ReadFile(dir + "/log"); !bytes.Equal(got, want) {
		return errors.Join(err, failed, errors.New("the log has other bytes"))
	}
	return err
}

func TestRemountsUnderLoad(t *testing.T) {
	t.Parallel()
	eachRemount(t, func(t *testing.T, o *outages) {
		t.Helper()
		var done atomic.Bool
		var all errgroup.Group
		for i := range 3 {
			all.Go(func() error { return churn(fmt.Sprint(o.dir, i), &done) })
		}
		all.Go(func() error { // the kernel then interrupts requests, also while the old process leaves them
			for !done.Load() && wait.For(t.Context(), time.Millisecond) == nil {
				threads, _ := os.ReadDir("/proc/self/task")
				for _, thread := range threads {
					id, _ := strconv.Atoi(thread.Name())
					_ = unix.Tgkill(os.Getpid(), id, unix.SIGURG)
				}
			}
			return nil
		})
		var err error
		for range testmode.Size(1, 12) {
			err = errors.Join(err, remount(t, o.mount, o.mount.Program.Binary))
		}
		done.Store(true)
		must.OK(t, errors.Join(err, all.Wait()))
	})
}

func TestRemountAndCrashOfUp(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--ufs-opt write=through", "--ufs-opt write=back", "", "--num-masters 3 --num-workers 2"}[:testmode.Size(1, 4)] {
		runApart(t, flags, func(t *testing.T) {
			up, other, dir := startUp(t, flags)
			check := beginUses(t, dir+"/one/", dir+"/two/")
			must.OK(t, remount(t, up.Process, binary))
			if testmode.Size(0, 1) > 0 {
				wantRefusal(t, remount(t, up.Process, otherBinary(t, up.Process, `set -- "$@" --cache /dev/null/x:1GiB`)), "the old one continues")
			}
			check()
			must.OK(t, os.Mkdir(dir+"/one/crash", 0o755))
			check = beginUses(t, dir+"/one/crash/", dir+"/two/crash/", useLostWriters, useSyncedWriter, useReaders, useDirectory, useLocks)
			crashMount(t, up.Process)
			check()
			must.OK(t, errors.Join(other.Terminate(time.Minute), up.Terminate(time.Minute)))
			wantError(t, second(os.Stat(dir+"/one")), unix.ENOENT)
		})
	}
}

// startUp runs `up` with its mount at dir/one, and another mount at dir/two.
func startUp(t *testing.T, flags string) (*harness.Up, *process.Role, string) {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	dir, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // as in prepareNative
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(dir)) })
	uri, program := "native:", process.Program{Binary: binary}
	if strings.Contains(flags, "write") {
		uri = "file://" + t.TempDir()
	}
	up := harness.NewUp(program, dir+"/up", uri, dir+"/one", append(strings.Fields(flags), "--cache", dir+"/cache:512MiB")...)
	up.EndWith(t)
	must.OK(t, errors.Join(up.Launch(bounded(t)), os.Mkdir(dir+"/two", 0o755)))
	other, err := program.Start(bounded(t), "mount", process.MountDir(dir, dir+"/two"), io.Discard, dir+"/two", "--masters", up.Masters, "--data-dir", dir, "--http-listen", "127.0.0.1:0")
	must.OK(t, err)
	t.Cleanup(func() { _ = other.Terminate(time.Minute) })
	return up, other, dir
}
