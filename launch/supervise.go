package launch

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/wait"
	"millrace/launch/process"
	"millrace/tier"
)

const (
	// The waits before an instance that ended by itself is started again: from
	// the first to the last, doubled each time.
	firstRestart = 500 * time.Millisecond
	lastRestart  = 30 * time.Second
	// steadyAfter is after what time an instance that ends is no repetition.
	steadyAfter = time.Minute
	// instancePatience bounds the stop of an instance.
	instancePatience = 30 * time.Second
	// maxLogLine bounds a line of an instance's log, in bytes; a longer one is
	// broken.
	maxLogLine = 64 << 10
)

// Limits are what each instance may take. Zero: no limit.
type Limits struct {
	Memory size.Bytes
	CPUs   float64
}

// environ returns the environment of an instance. Settings come through its
// configuration alone, and only `up` itself tells the service manager how it
// does.
func (l Limits) environ(own Environ, memoryTier size.Bytes) []string {
	env := own.without(managerEnv)
	env = slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, envPrefix+"_") })
	if l.Memory > 0 {
		// What lies on a tmpfs counts as the instance's memory, too.
		heap := heapLimit(int64(l.Memory), []tier.Config{{Medium: tier.Memory, Capacity: memoryTier}})
		env = append(env, "GOMEMLIMIT="+strconv.FormatInt(heap, 10))
	}
	if l.CPUs > 0 {
		env = append(env, "GOMAXPROCS="+strconv.Itoa(int(math.Ceil(l.CPUs))))
	}
	return env
}

// supervised is an instance's process, which is started again when it ends by
// itself.
type supervised struct {
	instance
	file    string // its configuration
	exe     string
	environ []string
	logs    io.Writer
	log     *slog.Logger
	limits  Limits
	groups  *daemon.Cgroups // nil: none can be had, or none is needed

	proven atomic.Bool // it was ready once
}

// run runs the process until ctx ends. One that ends before it was ready once
// is a failure: it would again.
func (s *supervised) run(ctx context.Context) error {
	pauses := wait.Doubling(firstRestart, lastRestart, 0)
	for {
		began := time.Now()
		p, err := s.start() //nolint:contextcheck // the process outlives ctx, until it has ended cleanly
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return p.Terminate(instancePatience)
		case <-p.Done():
		}
		if !s.proven.Load() {
			return p.Ended()
		}
		if time.Since(began) > steadyAfter {
			pauses.Reset()
		}
		pause := pauses.NextBackOff()
		s.log.WarnContext(ctx, "an instance ended by itself and is started again", "instance", s.Name, "error", p.Ended(), "after", pause)
		if wait.For(ctx, pause) != nil {
			return nil //nolint:nilerr // it was stopped while it waited
		}
	}
}

func (s *supervised) start() (*child.Process, error) {
	cmd := exec.CommandContext(context.Background(), s.exe, s.Role, "--config", s.file)
	cmd.Args[0] = "millrace" // not the name that this process may have been called by
	cmd.Env = s.environ
	cmd.Stdout, cmd.Stderr = s.logs, s.logs
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if s.groups != nil {
		attr, f, err := s.groups.Make(s.Name, int64(s.limits.Memory), s.limits.CPUs)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }()
		cmd.SysProcAttr = attr
	}
	// Should this process be killed, its instances end cleanly.
	cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM
	p, err := child.Start(cmd)
	return p, errs.Wrap(err, "start", s.Name)
}

// cgroups returns where groups for the instances are made, nil where that
// cannot be: then the limits hold as far as the Go runtime keeps them.
func (l Limits) cgroups(ctx context.Context, log *slog.Logger) *daemon.Cgroups {
	if l == (Limits{}) {
		return nil
	}
	groups, err := daemon.OwnCgroups()
	if err != nil {
		log.InfoContext(ctx, "there are no control groups for the instances: GOMEMLIMIT and GOMAXPROCS alone hold their limits", "reason", err)
		return nil
	}
	return groups
}

// ready returns nil when the instance says that it is ready.
func (s *supervised) ready() error {
	if err := process.CheckReady(context.Background(), s.Addresses["http"]); err != nil {
		return err
	}
	s.proven.Store(true)
	return nil
}

// prefixed writes lines with a prefix to where several write.
type prefixed struct {
	to     *sync.Mutex // held while writing to w
	w      io.Writer
	prefix string

	part []byte // of a line that has not ended
}

// Write implements io.Writer, for one goroutine at a time.
func (p *prefixed) Write(b []byte) (int, error) {
	p.part = append(p.part, b...)
	for {
		end := bytes.IndexByte(p.part, '\n')
		switch {
		case end >= 0:
		case len(p.part) >= maxLogLine:
			end = len(p.part)
		default:
			return len(b), nil
		}
		line, format := p.part[:end], "%s %s\n"
		if bytes.HasPrefix(line, []byte(`{"time":`)) { // a log in JSON gets the name as a field
			line, format = line[1:], "{\"instance\":%q,%s\n"
		}
		p.to.Lock()
		_, err := fmt.Fprintf(p.w, format, p.prefix, line)
		p.to.Unlock()
		p.part = p.part[min(end+1, len(p.part)):]
		if err != nil {
			return len(b), err
		}
	}
}

// startMany runs the masters and workers as processes of their own, and the
// mount and the gateway in this one.
func (n *node) startMany(ctx context.Context, p *plan, r *rollback, ready func(Running) error) error {
	if p.MountPoint != "" {
		if err := n.readyMountPoint(ctx, p, r); err != nil {
			return err
		}
	}
	if err := p.layout.claim(ctx, p.DataDir); err != nil {
		return err
	}
	if err := p.layout.write(p.DataDir); err != nil {
		return err
	}
	in := n.waysInto(p, p.layout.masters())
	if err := n.listenWays(ctx, &in); err != nil {
		return err
	}
	for _, in := range p.layout.Instances {
		for name, address := range in.Addresses {
			n.addresses.Set(in.Name, name, address)
		}
	}
	if err := n.addresses.Write(p.DataDir); err != nil {
		return err
	}
	groups := p.Limits.cgroups(ctx, n.log)
	for _, role := range []string{roleMaster, roleWorker} {
		if err := n.startInstances(ctx, p, role, groups); err != nil {
			return err
		}
	}
	if err := n.bind(ctx, p, in.masters, func(context.Context) error { return nil }); err != nil {
		return err
	}
	return n.finishStart(ctx, r, &in, p.layout.Instances[0].Addresses["http"], ready)
}

// startInstances starts the instances of a role and waits until all are ready.
func (n *node) startInstances(ctx context.Context, p *plan, role string, groups *daemon.Cgroups) error {
	exe, err := os.Executable()
	if err != nil {
		return errs.Wrap(err, "find the program", "")
	}
	var all []*supervised
	for _, in := range p.layout.of(role) {
		file, err := p.layout.configure(n.settings, p.DataDir, in)
		if err != nil {
			return err
		}
		var memory size.Bytes
		if role == roleWorker {
			memory = n.settings.Worker.Memory / size.Bytes(len(p.layout.of(role)))
		}
		s := &supervised{
			instance: in, file: file, exe: exe, environ: p.Limits.environ(n.deps.Environ, memory), log: n.log,
			logs: &prefixed{to: &n.logging, w: n.deps.Output, prefix: in.Name}, limits: p.Limits, groups: groups,
		}
		n.group.Start(ctx, in.Name, s.run)
		all = append(all, s)
	}
	for _, s := range all {
		if err := n.waitReady(ctx, s.Name, s.ready); err != nil {
			return err
		}
	}
	return nil
}
