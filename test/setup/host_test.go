package setup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/test/hosts"
)

// machine is a host of a network that also has processes and system directories of
// its own, so that everything is where it is documented to be.
type machine struct {
	name, address string
	// first is the first process. With it all others end, as when the power goes.
	first *child.Process
	// dir is where its user has what was built, in bin.
	dir string
	// mount is where it has the files, and config the flags by which commands find its configuration.
	mount, config string
}

// holdScript is the first process, which waits for those that nobody else does.
const holdScript = `echo ready; sleep infinity & wait`

// ownScript gives the host its own directories. Those that hold what others need
// are seen through an overlay. systemctl starts what the unit says as systemd does,
// without HOME.
const ownScript = `
set -eu
id=$(cat /proc/sys/kernel/random/boot_id)
echo "$1" >/proc/sys/kernel/hostname
mount -t proc proc /proc
for dir in /run /var/lib /var/cache /mnt; do mount -t tmpfs tmpfs "$dir"; done
echo "$id" >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
for dir in /etc /usr/local/bin "$(realpath /sbin)"; do
	mkdir -p "/run/own$dir" "/run/work$dir"
	mount -t overlay overlay -o "lowerdir=$dir,upperdir=/run/own$dir,workdir=/run/work$dir" "$dir" || exit 77
done
mkdir -p /etc/systemd/system
: >/etc/fstab
cat >/usr/local/bin/systemctl <<'END'
#!/bin/sh
set -eu
[ "$1 $2 $3" = "enable --now --no-block" ]
shift 3
for unit; do
	start=$(sed -n 's/^ExecStart=//p' "/etc/systemd/system/${unit%@*}@.service" | sed "s/%i/${unit#*@}/g")
	env -i PATH="$PATH" AWS_EC2_METADATA_DISABLED=true setsid $start >"/run/$unit.log" 2>&1 &
done
END
chmod 755 /usr/local/bin/systemctl
`

// cannotOverlay is the exit status of ownScript where overlays cannot be had.
const cannotOverlay = 77

// boot starts a host of the network. It ends with the test.
func boot(t *testing.T, n *hosts.Network, name, dir string) *machine {
	t.Helper()
	place := n.Place(name)
	args := slices.Concat(place.Enter, []string{"sh", "-c", holdScript})
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), args[0], args[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS, Pdeathsig: syscall.SIGKILL}
	stdout, err := cmd.StdoutPipe()
	must.OK(t, err)
	m := &machine{name: name, address: place.Address, dir: dir, mount: "/mnt/data", config: "--config /etc/millrace.toml"}
	m.first, err = child.Start(cmd)
	must.OK(t, err)
	t.Cleanup(m.first.Kill)
	_, err = bufio.NewReader(stdout).ReadString('\n')
	must.OK(t, err) // it is in its namespaces
	_, err = m.sh(t.Context(), ownScript, name)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == cannotOverlay {
		t.Skipf("SKIPPED, NOT TESTED: system directories cannot be overlaid here: %v", err)
	}
	must.OK(t, err)
	return m
}

// sh lets root type something on the host, and returns what that writes to the
// standard output.
func (m *machine) sh(ctx context.Context, script string, args ...string) ([]byte, error) {
	enter := []string{"--target", strconv.Itoa(m.first.PID()), "--mount", "--net", "--pid", "--uts", "--wd=" + m.dir, "sh", "-euc", script, "sh"}
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.Env = []string{
		"GORACE=" + os.Getenv("GORACE"),
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "AWS_EC2_METADATA_DISABLED=true",
	}
	cmd.WaitDelay = waitTimeout // a script that hangs outlives nsenter, and keeps the pipes
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("on %s: %w\n%s\n%s%s", m.name, err, strings.TrimSpace(script), stdout.Bytes(), stderr.Bytes())
	}
	return stdout.Bytes(), nil
}

// write makes a file of the host, or adds to the one that every host has.
func (m *machine) write(ctx context.Context, file, text string) error {
	to := ">"
	if file == "/etc/fstab" {
		to = ">>"
	}
	_, err := m.sh(ctx, `printf %s "$2" `+to+`"$1"`, file, text)
	return err
}
