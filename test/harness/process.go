package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/launch/process"
	"millrace/test/disk"
)

// Process is a command that may be started again and again. It keeps its addresses and its
// directory. Changes of its fields take effect at the next start.
type Process struct {
	process.Role

	// Dir holds its configuration, its log, and what is its own.
	Dir     string
	Program process.Program
	Args    []string
	// MountPoint is where it mounts, if it does.
	MountPoint string
	// Stderr gets the log instead of LogFile, unless it is nil.
	Stderr io.Writer

	kind      string            // "master", "worker", "mount" or "gateway"; empty for other commands
	host      string            // the address at which it listens
	addresses map[string]string // by the names of addresses.json
	disks     []*disk.Image
	logStart  atomic.Int64 // the size of LogFile at the last start
}

// NewProcess describes a command, which is not started. Its output goes to files in dir.
func NewProcess(name, dir string, program process.Program, args ...string) *Process {
	p := &Process{Dir: dir, Program: program, Args: args}
	p.Name = name
	return p
}

// Address returns where it listens: "grpc", "http", and "raft" of a master or "data" of a worker.
func (p *Process) Address(name string) string { return p.addresses[name] }

// ConfigFile is the configuration of a Cluster's process.
func (p *Process) ConfigFile() string { return filepath.Join(p.Dir, "config.toml") }

// LogFile has its standard error, of all its starts.
func (p *Process) LogFile() string { return filepath.Join(p.Dir, "log") }

// StdoutFile has its standard output since the last start.
func (p *Process) StdoutFile() string { return filepath.Join(p.Dir, "stdout") }

// Use makes another build of millrace run from the next start on.
func (p *Process) Use(binary string) { p.Program.Binary = binary }

// Setenv adds variables, KEY=VALUE, from its next start on.
func (p *Process) Setenv(variables ...string) {
	p.Program.Env = slices.Concat(p.Program.Env, variables)
}

// Rebind has a master or a worker listen at another address from its next start on.
func (p *Process) Rebind(name, address string) {
	flag := "--" + name + "-listen"
	if name == "grpc" {
		flag = "--listen"
	}
	p.Args, p.addresses[name] = append(p.Args, flag, address), address
	p.HTTP = p.Address("http")
}

// Start starts it and does not wait for it.
func (p *Process) Start() error { return p.start(p.Args) }

func (p *Process) start(args []string) error {
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(p.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	size, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	p.logStart.Store(size)
	stdout, err := os.Create(p.StdoutFile())
	if err != nil {
		return err
	}
	defer stdout.Close()

	cmd := command(context.Background(), p.Program, args)
	cmd.Stdout, cmd.Stderr = stdout, log
	if p.Stderr != nil {
		cmd.Stderr = p.Stderr
	}
	if p.MountPoint != "" { // SIGKILL would leave a dead mount point
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	}
	return p.Role.Start(cmd)
}

// Ready waits until it says that it is ready.
func (p *Process) Ready(ctx context.Context) error {
	return p.explain(p.Until(ctx, func() error { return process.CheckReady(ctx, p.HTTP) }))
}

// Until is the function of that name for a condition of the process. It gives up when that ends.
func (p *Process) Until(ctx context.Context, condition func() error) error {
	var last error
	err := Until(ctx, func() error {
		if last = condition(); !p.Running() {
			return nil
		}
		return last
	})
	if err != nil {
		return fmt.Errorf("%s: %w", p.Name, err)
	} else if last != nil {
		return p.Role.Until(ctx, condition) // which says how it has ended
	}
	return nil
}

// Launch starts it and waits until it is ready.
func (p *Process) Launch(ctx context.Context) error {
	if err := p.Start(); err != nil {
		return err
	}
	return p.Ready(ctx)
}

// Terminate ends it by SIGTERM, which must be clean.
func (p *Process) Terminate(timeout time.Duration) error {
	return p.explain(p.Role.Terminate(timeout))
}

// Close kills it, and unmounts its mount point and its disks.
func (p *Process) Close() (err error) {
	for _, d := range p.disks {
		err = errors.Join(err, d.Resume()) // or it could not die
	}
	p.Kill()
	if p.MountPoint != "" {
		_ = unix.Unmount(p.MountPoint, unix.MNT_DETACH) // it may have unmounted
	}
	for _, d := range slices.Backward(p.disks) {
		err = errors.Join(err, d.Close())
	}
	p.disks = nil
	return err
}

// Leads reports whether it is a master that says it leads.
func (p *Process) Leads(ctx context.Context) bool {
	n, err := p.Metric(ctx, "millrace_master_leader")
	return err == nil && n == 1
}

// Log returns what it has logged since its last start.
func (p *Process) Log() string {
	all := p.wholeLog()
	return all[min(int(p.logStart.Load()), len(all)):]
}

// LogTail returns the end of its log, which may include earlier starts.
func (p *Process) LogTail() string {
	const most = 8 << 10
	all := p.wholeLog()
	return all[max(0, len(all)-most):]
}

func (p *Process) wholeLog() string {
	b, err := os.ReadFile(p.LogFile())
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// explain adds the end of the log to an error.
func (p *Process) explain(err error) error {
	if err != nil && p.Stderr == nil {
		err = fmt.Errorf("%w; its log ends with:\n%s", err, p.LogTail())
	}
	return err
}
