package launch

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"millrace/csi/mounter"
	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch/process"
)

// MounterPlan says where RunMounter works.
type MounterPlan struct {
	DataDir, Socket, HTTPListen string
	// Flags are given to each `millrace mount`.
	Flags []string
	// TakeOver asks a mounter that has DataDir to retire.
	TakeOver bool
}

// RunMounter keeps the volumes of a Kubernetes node mounted until ctx ends.
func RunMounter(ctx context.Context, s *Settings, d Deps, p MounterPlan) error {
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	if err := n.startMounter(ctx, p); err != nil {
		return n.fail(ctx, err)
	}
	return n.finish(ctx)
}

func (n *node) startMounter(ctx context.Context, p MounterPlan) error {
	if err := os.MkdirAll(p.DataDir, 0o700); err != nil {
		return errs.Wrap(err, "make data directory", p.DataDir)
	}
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	through, err := n.secure(ctx, security.Client, p.DataDir, reg)
	if err != nil {
		return err
	}
	counters := &mountCounters{through: through, log: n.log, sums: make(map[string]*counter)}
	reg.MustRegister(counters)
	names, err := n.dialCSI(ctx, "csi mounter", through)
	if err != nil {
		return err
	}
	m, err := mounter.New(p.DataDir, n.starter(counters, p.Flags), names, n.log.With("role", "mounter"), reg)
	if err != nil {
		return err
	}
	m.TakeOver = ifServed(n.starter(counters, append(slices.Clone(p.Flags), "--take-over")))
	if err := n.startInCharge(ctx, p, m); err != nil {
		return err
	}
	if err := n.startCSIOps(ctx, p.HTTPListen, through, reg, m.Ready); err != nil {
		return err
	}
	return n.addresses.Write(p.DataDir)
}

func (n *node) starter(counters *mountCounters, flags []string) mounter.Starter {
	return func(ctx context.Context, v mounter.Volume, point, dataDir string) (*child.Process, error) {
		args := []string{"mount", point, "--path", v.Path, "--scoped", "--options", volumeOptions(v), "--data-dir", dataDir, "--http-listen", Loopback + ":0"}
		mount, err := n.startChild(ctx, slices.Concat(args, flags))
		if err != nil {
			return nil, err
		}
		if addresses, err := process.Addresses(process.MountDir(dataDir, point), mountRole); err == nil {
			counters.add(mount, addresses["http"])
		} else {
			n.log.WarnContext(ctx, "a mount is left out of the metrics", "path", v.Path, "err", err)
		}
		return mount, nil
	}
}

// volumeOptions opens a volume to whichever user its pod runs as, unless the volume's
// own options say otherwise.
func volumeOptions(v mounter.Volume) string {
	if v.ReadOnly {
		return "allow_other," + v.Options + ",ro"
	}
	return "allow_other,umask=0," + v.Options
}

// startChild starts this program again, as a child that ends with this process and shares
// its log, and waits until it is ready. If it fails, its last line is the error.
func (n *node) startChild(ctx context.Context, args []string) (*child.Process, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, errs.Wrap(err, "find the program", "")
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, errs.Wrap(err, "make a pipe", "")
	}
	defer r.Close()
	said := child.NewTail(4 << 10)
	cmd := exec.Command(exe, args...) //nolint:noctx // it outlives the call that starts it
	cmd.Stderr = io.MultiWriter(said, n.deps.Output)
	cmd.ExtraFiles = []*os.File{w}
	cmd.Env = append(n.deps.Environ.without(managerEnv), readyFDEnv+"=3")
	p, err := child.Start(cmd)
	_ = w.Close()
	if err != nil {
		return nil, errs.Wrap(err, "start", exe)
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = r.SetReadDeadline(time.Now()) })
	if line, _ := bufio.NewReader(r).ReadString('\n'); strings.TrimSpace(line) == readyWord {
		return p, nil
	}
	p.Kill()
	if err := ctx.Err(); err != nil {
		return nil, errs.Wrap(err, "wait for millrace", args[0])
	}
	if log := strings.TrimSpace(said.String()); log != "" {
		return nil, errors.New(log[strings.LastIndexByte(log, '\n')+1:])
	}
	return nil, p.Ended()
}
