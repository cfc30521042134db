package csi_test

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"millrace/fuse"
	"millrace/internal/testmode"
	"millrace/internal/upgrade"
	"millrace/launch/process"
)

// startWriting returns what finishes a file that is open in a container.
func (n *node) startWriting() (finish func()) {
	n.must(n.publish())
	stop := n.startContainer()
	f, err := os.Create(n.path("container/a"))
	n.must(err)
	_, err = f.WriteString("before,")
	n.must(err)
	return func() {
		n.must(n.has("store/data/a", "a"))
		_, err = f.WriteString("after")
		n.must(errors.Join(err, f.Close(), n.has("store/data/a", "before,after")))
		n.killMount()
		n.must(n.has("container/b", "b"))
		stop()
		n.unpublish()
	}
}

func (n *node) awaitLog(text string) {
	n.t.Helper()
	n.await(text, func() bool { return strings.Contains(n.mounter.Log(), text) })
}

func TestMounterIsUpgraded(t *testing.T) {
	n := startNode(t)
	finish := n.startWriting()
	for range 2 {
		old := n.mounter
		n.startMounter("--take-over")
		n.awaitLog("took the volume over")
		n.must(old.Terminate(waitTimeout))
	}
	finish()
}

func TestNewMounterFails(t *testing.T) {
	testmode.Long(t)
	n := startNode(t)
	finish, old := n.startWriting(), n.mounter
	t.Setenv("MILLRACE_CLIENT_RETRY_FOR", "1s")
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	n.must(err)
	defer silent.Close()
	n.startMounter("--take-over", "--masters", silent.Addr().String())
	n.awaitLog("stays with the old mounter")
	addresses, err := process.Addresses(n.path("mounter"), "csi")
	if n.must(err); process.CheckReady(t.Context(), addresses["http"]) == nil {
		t.Error("it is ready, so the old one would be deleted")
	}
	n.must(n.mounter.Terminate(waitTimeout))
	n.mounter = old
	n.awaitLog("took the volume over")
	finish()
}

func TestSuccessorOfAMountHangs(t *testing.T) {
	testmode.Long(t)
	n := startNode(t)
	finish := n.startWriting()
	dir, err := fuse.DataDirOf(n.path("pods/v"))
	n.must(err)
	var successor upgrade.Process
	n.must(successor.Take(t.Context(), dir))
	n.must(n.has("container/c", "c"))
	if _, err := successor.Commit(""); err == nil {
		t.Error("both processes have the mount")
	}
	successor.Inherited().Files.Close()
	finish()
}

func TestRolloutIsRolledBack(t *testing.T) {
	testmode.Long(t)
	n := startNode(t)
	finish, old := n.startWriting(), n.mounter
	n.startMounter("--take-over")
	n.awaitLog("took the volume over")
	n.must(n.mounter.Terminate(waitTimeout))
	n.mounter = old
	n.awaitLog("took the volume over")
	finish()
}
