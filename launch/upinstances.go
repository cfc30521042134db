package launch

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"millrace/cachemaster"
	"millrace/internal/config"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/upgrade"
	"millrace/launch/internal/memtier"
	"millrace/launch/internal/supervisor"
	"millrace/launch/internal/up"
	"millrace/tier"
)

// MaxInstances is the largest number of workers of one `up`.
const MaxInstances = 64

// Limits are the resources that each instance may use. Zero is no limit.
type Limits struct {
	Memory size.Bytes
	CPUs   float64
}

// environ returns the environment of an instance.
func (l Limits) environ(own Environ, memoryTier size.Bytes) []string {
	env := own.ForChild()
	if l.Memory > 0 {
		// What lies on a tmpfs counts as the instance's memory, too.
		heap := memtier.HeapLimit(int64(l.Memory), []tier.Config{{Medium: tier.Memory, Capacity: memoryTier}})
		env = append(env, "GOMEMLIMIT="+strconv.FormatInt(heap, 10))
	}
	if l.CPUs > 0 {
		env = append(env, "GOMAXPROCS="+strconv.Itoa(int(math.Ceil(l.CPUs))))
	}
	return env
}

// cgroups returns where to create the instances' cgroups. If it is nil, only the Go runtime
// enforces the limits.
func (l Limits) cgroups(ctx context.Context, log *slog.Logger, again bool, mainPID int) *daemon.Cgroups {
	if l == (Limits{}) {
		return nil
	}
	groups, err := daemon.OwnCgroups(again, mainPID)
	if err != nil {
		log.InfoContext(ctx, "cgroups are unavailable: only GOMEMLIMIT and GOMAXPROCS limit the instances", "reason", err)
		return nil
	}
	return groups
}

// startInstances starts the masters and then the workers, each as a process of its own.
func (c *localCluster) startInstances(ctx context.Context) error {
	layout := c.plan.Layout
	if err := layout.Reserve(ctx, c.plan.DataDir); err != nil {
		return err
	}
	if err := layout.Write(c.plan.DataDir); err != nil {
		return err
	}
	c.masters, c.masterHTTP = layout.Masters(), layout.Instances[0].Addresses["http"]
	for _, in := range layout.Instances {
		for name, address := range in.Addresses {
			if err := c.settings.checkExposed(ctx, in.Name, address); err != nil {
				return err
			}
			c.addresses.Set(in.Name, name, address)
		}
	}
	if err := c.listenClients(ctx); err != nil {
		return err
	}
	defer c.keepSession(ctx, c.masters, c.resources.mount())()
	cgroups, logs := c.wanted.Limits.cgroups(ctx, c.log, c.resumes, c.resources.mainPID()), &supervisor.Output{W: c.deps.Output}
	for _, role := range []string{roleMaster, roleWorker} {
		if err := c.supervise(ctx, layout.Of(role), cgroups, logs); err != nil {
			return err
		}
	}
	return c.bind(ctx, func(context.Context) error { return nil })
}

// supervise starts instances, and waits until all of them are ready.
func (c *localCluster) supervise(ctx context.Context, instances []up.Instance, cgroups *daemon.Cgroups, logs *supervisor.Output) error {
	exe, err := upgrade.Executable()
	if err != nil {
		return errs.Wrap(err, "find the program", "")
	}
	limits := c.wanted.Limits
	var all []*supervisor.Process
	for _, in := range instances {
		file, err := configureInstance(*c.settings, c.plan, in)
		if err != nil {
			return err
		}
		var memoryTier size.Bytes
		if in.Role == roleWorker {
			memoryTier = c.plan.StorageOf(in).Memory
		}
		p := &supervisor.Process{
			Name: in.Name, Exe: exe, Args: []string{in.Role, "--config", file}, Environ: limits.environ(c.deps.Environ, memoryTier),
			HTTP: in.Addresses["http"], Output: logs.For(in.Name), Log: c.log,
			Cgroups: cgroups, Memory: int64(limits.Memory), CPUs: limits.CPUs,
		}
		c.group.Start(ctx, in.Name, p.Run)
		all = append(all, p)
	}
	for _, p := range all {
		if err := c.waitReady(ctx, p.Name, p.Ready); err != nil {
			return err
		}
	}
	return nil
}

// configureInstance writes the configuration file of an instance: the settings of `up`, with
// the instance's own addresses, directories and share of the storage.
func configureInstance(s Settings, p *up.Plan, in up.Instance) (file string, err error) {
	s.Cluster.Masters, s.Cluster.Instance = p.Layout.Masters(), in.Name
	dir := p.Dir(in.Name)
	switch in.Role {
	case roleMaster:
		m := &s.Master
		m.DataDir, m.ID, m.Voters = dir, in.Name, nil
		m.Listen, m.RaftListen, m.HTTPListen = in.Addresses["grpc"], in.Addresses["raft"], in.Addresses["http"]
		for _, voter := range p.Layout.Of(roleMaster) {
			m.Voters = append(m.Voters, cachemaster.Voter{ID: voter.Name, Raft: voter.Addresses["raft"]})
		}
	case roleWorker:
		w, share := &s.Worker, p.StorageOf(in)
		w.DataDir, w.UnixSocket, w.FailureDomain = dir, "", cmp.Or(w.FailureDomain, in.Name)
		w.Listen, w.DataListen, w.HTTPListen = in.Addresses["grpc"], in.Addresses["data"], in.Addresses["http"]
		w.Tiers, w.Memory, w.MemoryDir = share.Caches, share.Memory, share.MemoryDir
		for _, t := range w.Tiers {
			if err := os.MkdirAll(t.Dir, 0o700); err != nil {
				return "", errs.Wrap(err, "make cache directory", t.Dir)
			}
		}
	}
	if err := s.Validate(); err != nil {
		return "", errs.E(errs.Invalid, "configure", in.Name, err)
	}
	file = filepath.Join(dir, "config.toml")
	var b bytes.Buffer
	if err := config.WriteValues(&b, &s); err != nil {
		return "", errs.Wrap(err, "configure", in.Name)
	}
	return file, daemon.WriteFile(file, b.Bytes(), 0o600)
}
