package csi_test

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

// TestNativeVolume: a directory of a native under-store is a volume, and outlasts its mount.
func TestNativeVolume(t *testing.T) {
	n := startNode(t)
	disk, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // segments are refused on a tmpfs, such as the node's
	n.must(err)
	t.Cleanup(func() { n.must(os.RemoveAll(disk)) })
	n.must(os.Mkdir(n.path("up/data/worker/segments"), 0o700))
	n.must(unix.Mount(disk, n.path("up/data/worker/segments"), "", unix.MS_BIND, ""))
	for _, args := range [][]string{{"ufs", "add", "/scratch", "native:"}, {"mkdir", "/scratch/volume"}} {
		if out, err := exec.CommandContext(t.Context(), binary, append(args, "--masters", n.masters)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	volume := attribute("path", "/scratch/volume")
	n.must(n.publish(volume))
	n.put("pods/v/next/f", "closed")
	n.must(os.Rename(n.path("pods/v/next"), n.path("pods/v/d")))
	n.must(os.Symlink("d/f", n.path("pods/v/link")))
	n.killMount()
	n.must(n.has("pods/v/link", "closed"))
	n.unpublish()
	n.must(n.publish(volume, readOnly))
	n.must(n.has("pods/v/d/f", "closed"))
	if os.Remove(n.path("pods/v/link")) == nil {
		t.Error("a read-only volume was changed")
	}
	n.unpublish()
}
