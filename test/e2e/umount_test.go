package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestUnmountedByHand: who unmounts what `up` has mounted ends that mount alone,
// and the log has the command that mounts it again, as it was.
func TestUnmountedByHand(t *testing.T) {
	t.Parallel()
	u := newUpOf(t, localDir(t), []string{"HOME=" + t.TempDir(), "MILLRACE_FUSE_HTTP_LISTEN=127.0.0.1:0"}, true)
	u.Args = []string{u.cacheOption("64MiB"), "--mount-opt", "file_mode=0640"}
	u.MountPoint = filepath.Join(u.MountPoint, "made") // by `up`, which takes it away again
	u.start()
	if err := unix.Unmount(u.MountPoint, 0); err != nil {
		t.Fatal(err)
	}
	var again []string
	eventually(t, "up says how to mount again", func() error {
		found := regexp.MustCompile(`mount_again="millrace (.*?)"`).FindStringSubmatch(u.Log())
		if found == nil {
			return os.ErrNotExist
		}
		again = strings.Fields(found[1])
		return nil
	})
	if got := u.run("cat", "/f"); got != "hello\n" {
		t.Errorf("after the unmount the cluster answers %q", got)
	}
	u.run(again...)
	if got, err := os.ReadFile(filepath.Join(u.MountPoint, "f")); err != nil || string(got) != "hello\n" {
		t.Errorf("the second mount has %q, %v", got, err)
	}
	if info, err := os.Stat(filepath.Join(u.MountPoint, "f")); err != nil || info.Mode() != 0o640 {
		t.Errorf("the second mount has other options: %v, %v", info, err)
	}
	u.stop() // the directory is in use, which is no failure of `up`
	u.run("umount", u.MountPoint)
}
