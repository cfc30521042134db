package csi_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"millrace/internal/child"
)

func TestPluginDies(t *testing.T) {
	n := startNode(t)
	n.must(n.publish())
	before := n.mountProcesses()
	n.plugin.Kill()
	n.must(n.has("pods/v/a", "a"))
	n.startPlugin()
	n.must(n.publish())
	if after := n.mountProcesses(); len(after) != 1 || !slices.Equal(before, after) {
		t.Errorf("the mount's processes were %v, and are %v", before, after)
	}
	n.unpublish()
}

// The first read after each death must succeed: it waits for the next mount.
func TestMountDies(t *testing.T) {
	n := startNode(t)
	n.must(n.publish(readOnly))
	stop := n.startContainer()
	n.must(n.has("container/a", "a"))
	dir, err := os.OpenRoot(n.path("container"))
	n.must(err)
	serving := child.Serving(n.mountProcesses()[0]) // its supervisor keeps the connection, and so the descriptor
	n.must(unix.Kill(serving, unix.SIGKILL))
	n.await("its end", func() bool { return unix.Kill(serving, 0) != nil })
	_, err = dir.ReadFile("b")
	n.must(errors.Join(err, dir.Close()))
	for _, name := range []string{"a", "b", "c"} {
		began := time.Now()
		n.killMount()
		n.must(n.has("container/"+name, name))
		t.Log("back after", time.Since(began))
	}
	stop()
	n.killMount() // and is unpublished before it is back
	n.unpublish()
}

// These calls hold the lock of the root, which the next mount needs, when the process dies.
func TestMountDiesUnderLookups(t *testing.T) {
	n := startNode(t)
	n.put("store/data/dir/f", "f")
	n.must(n.publish(readOnly))
	stop := n.startContainer()
	n.must(n.has("container/a", "a"))
	pid := n.mountProcesses()[0]
	n.must(child.Pause(child.Serving(pid)))
	var calls errgroup.Group
	calls.Go(func() error { return n.has("container/b", "b") })
	calls.Go(func() error { return n.has("container/dir/f", "f") })
	calls.Go(func() error {
		if err := n.has("container/missing", ""); !errors.Is(err, unix.ENOENT) {
			return errors.Join(errors.New("a missing name is not ENOENT"), err)
		}
		return nil
	})
	n.await("three opens to wait", func() bool {
		return threads(os.Getpid(), "syscall", fmt.Sprint(unix.SYS_OPENAT, " 0x")) >= 3
	})
	n.killMount()
	n.must(calls.Wait())
	stop()
	n.unpublish()
}

// threads counts the threads of a process that have a text in one of their files in /proc.
func threads(pid int, file, text string) (count int) {
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/%s", pid, file))
	for _, name := range names {
		if b, _ := os.ReadFile(name); strings.Contains(string(b), text) {
			count++
		}
	}
	return count
}

func TestMountDiesUnderWriter(t *testing.T) {
	n := startNode(t)
	n.must(n.publish())
	n.put("pods/v/before", "closed")
	f, err := os.Create(n.path("pods/v/a"))
	n.must(err)
	_, err = f.WriteString("not closed")
	n.must(err)
	n.killMount()
	if f.Close() == nil {
		t.Error("close confirmed what the dead mount had taken")
	}
	n.put("pods/v/after", "again")
	n.unpublish()
	for name, want := range map[string]string{"before": "closed", "a": "a", "after": "again"} {
		n.must(n.has("store/data/"+name, want))
	}
}

func TestMounterRestarts(t *testing.T) {
	n := startNode(t)
	n.must(n.publish(readOnly))
	stop := n.startContainer()
	for name, end := range map[string]func(){
		"a": func() { n.mounter.Kill() },
		"b": func() { n.must(n.mounter.Terminate(waitTimeout)) },
	} {
		end()
		n.wantCode("without a mounter", n.publish(readOnly), codes.Unavailable)
		n.startMounter()
		n.await("the mount", func() bool { return n.has("container/"+name, name) == nil })
	}
	stop()
	n.unpublish()
}

func TestTargetIsUnmounted(t *testing.T) {
	n := startNode(t)
	for range 2 {
		n.must(n.publish())
		n.must(n.has("pods/v/a", "a"))
		n.must(unix.Unmount(n.path("pods/v"), unix.MNT_DETACH))
	}
	n.mounter.Kill() // as by a reboot
	n.startMounter()
	n.await("the record to go", func() bool {
		left, err := os.ReadDir(n.path("mounter/volumes"))
		return err == nil && len(left) == 0
	})
	n.unpublish()
}
