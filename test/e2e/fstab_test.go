package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"millrace/internal/testenv"
)

// fstabScript runs where nothing that it mounts or starts outlives it. mount(8)
// looks for its helpers in /sbin alone, and gives them no HOME.
const fstabScript = `
set -eu
dir=$1 binary=$2 masters=$3
mkdir "$dir/sbin" "$dir/images" "$dir/all"
ln -s "$binary" "$dir/sbin/mount.millrace"
ln -s "$binary" "$dir/sbin/mount.fuse.millrace"
mount -t overlay overlay -o "lowerdir=$dir/sbin:$(realpath /sbin)" "$(realpath /sbin)" || exit 77
mount -t tmpfs tmpfs /var/lib
cat >"$dir/fstab" <<END
$masters:/images  $dir/images  millrace  ro,allow_other,_netdev,nofail  0 0
$masters:/        $dir/all     millrace  user,noatime,x-systemd.automount  0 0
END
mount -a -T "$dir/fstab"
grep -q hello "$dir/images/f"
grep -q hello "$dir/all/images/f"
grep " $dir/all " /proc/self/mounts | grep -q noexec # as "user" wants it

before=$(grep -c " $dir/" /proc/self/mounts)
mount -a -T "$dir/fstab"
mount "$dir/images" -T "$dir/fstab"
[ "$(grep -c " $dir/" /proc/self/mounts)" = "$before" ]
if mount -t millrace "$masters:/" "$dir/images"; then
	echo "another path was mounted over the first" >&2
	exit 1
fi

# By fstab, as systemctl reload does it, and by the mount table.
exec 3<"$dir/images/f"
mount -T "$dir/fstab" -o remount "$dir/images" 2>&1 | grep 'after a pause'
mount "$masters:/images" "$dir/images" -o remount,ro,allow_other,_netdev -t millrace 2>&1 | grep 'after a pause'
mount -o remount "$dir/images" 2>&1 | grep 'after a pause'
mount -o remount,rw "$dir/images" 2>&1 | grep 'unmount and mount it to change them'
mount -T "$dir/fstab" -o remount "$dir/all" 2>&1 | grep 'after a pause'
mount -o remount,uid=7 "$dir/images" 2>&1 | grep 'unmount and mount it to change them'
grep -q hello <&3
exec 3<&-

umount "$dir/images"
[ ! -e "$dir/images/f" ]
mount -t millrace "$masters:/images" "$dir/images" -o user,exec,file_mode=0555
grep -q hello "$dir/images/f"
[ "$(stat -c %a "$dir/images/f")" = 555 ]
if grep " $dir/images " /proc/self/mounts | grep noexec; then exit 1; fi
umount "$dir/images" "$dir/all"
`

// TestFstab: lines of /etc/fstab are mounted by the system's mount(8), and a second
// time changes nothing.
func TestFstab(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse, testenv.Namespaces)
	source := t.TempDir()
	if err := errors.Join(
		os.Mkdir(filepath.Join(source, "images"), 0o700),
		os.WriteFile(filepath.Join(source, "images", "f"), []byte("hello\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	u := newUpOf(t, "file://"+source, nil, false)
	u.Args = []string{u.cacheOption("64MiB")}
	u.start()
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
		"sh", "-c", fstabScript, "fstab", t.TempDir(), binary, u.masters)
	out, err := cmd.CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 77 {
		t.Skipf("SKIPPED, NOT TESTED: /sbin cannot be overlaid here: %s", out)
	}
	if err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
