package harness

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/internal/daemon"
	"millrace/launch/process"
)

// Up is `millrace up`. Its Args are the flags beside the data directory and the ports. It has no
// memory tier, which would stay in /dev/shm, unless they or its environment ask for one.
type Up struct {
	*Process

	URI string
	// Data is its data directory.
	Data string
	// Masters is the gRPC address of the first master, since the last start.
	Masters string

	asked []string // the addresses that were looked up since then
}

// NewUp describes an `up` that keeps everything in dir, and mounts at point unless that is
// empty. It is not started.
func NewUp(program process.Program, dir, uri, point string, flags ...string) *Up {
	program.Env = append([]string{"MILLRACE_WORKER_MEMORY=0", "SUDO_UID="}, program.Env...)
	u := &Up{Process: NewProcess("up", dir, program, flags...), URI: uri, Data: filepath.Join(dir, "data")}
	u.MountPoint = point
	return u
}

// Launch starts it and returns when reads work. After an error it must be closed too.
func (u *Up) Launch(ctx context.Context) error {
	args := []string{"up", u.URI}
	if u.MountPoint != "" {
		args = append(args, u.MountPoint)
	}
	if err := u.start(slices.Concat(args, []string{"--data-dir", u.Data, "--random-ports"}, u.Args)); err != nil {
		return err
	}
	err := u.Until(ctx, func() error {
		out, err := os.ReadFile(u.StdoutFile())
		if err == nil && !strings.HasPrefix(string(out), "ready "+u.URI+" ") {
			err = fmt.Errorf("it has printed %q", out)
		}
		return err
	})
	if err == nil {
		u.Masters, err = u.Lookup("master", "grpc")
	}
	return u.explain(err)
}

// Lookup returns an address of a role, such as "master" or "worker-1", by its name in addresses.json.
func (u *Up) Lookup(role, name string) (string, error) {
	addresses, err := process.Addresses(u.Data, role)
	if err != nil {
		return "", err
	}
	if addresses[name] == "" {
		return "", fmt.Errorf("%s has no %s address, only %v", role, name, addresses)
	}
	u.asked = append(u.asked, addresses[name])
	return addresses[name], nil
}

// ReservePorts is for an `up` that has ended, and whose next start may want the addresses that were
// looked up. For a minute no other program gets them.
func (u *Up) ReservePorts(ctx context.Context) {
	for _, address := range u.asked {
		_, _ = FreeAddress(ctx, address) // a child of it may still have the port
	}
	u.asked = nil
}

// Tool returns the program that runs commands against it.
func (u *Up) Tool() process.Program {
	return process.Program{Binary: u.Program.Binary, Env: u.Program.Env, Masters: []string{u.Masters}}
}

// Run runs a command against it.
func (u *Up) Run(ctx context.Context, args ...string) (string, error) {
	return Run(ctx, u.Tool(), args...)
}

// NewMount describes `millrace mount` for the cluster of a tool. It keeps its files in dir, and is not started.
func NewMount(ctx context.Context, tool process.Program, dir, point string, flags ...string) (_ *Process, err error) {
	p := NewProcess("mount", dir, tool)
	if p.HTTP, err = FreeAddress(ctx, "127.0.0.1:0"); err != nil {
		return nil, err
	}
	p.MountPoint, p.addresses = point, map[string]string{"http": p.HTTP}
	p.Args = append([]string{"mount", point, "--data-dir", p.DataDir(), "--http-listen", p.HTTP}, flags...)
	return p, nil
}

// FreeAddress returns an address at which nobody listens, with any port for HOST:0. For a minute
// the kernel gives it only to a program that asks for it.
func FreeAddress(ctx context.Context, address string) (string, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), daemon.Release(ctx, l)
}
