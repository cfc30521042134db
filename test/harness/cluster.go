package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"millrace/client"
	"millrace/internal/config"
	"millrace/internal/security"
	"millrace/launch/process"
	"millrace/test/hosts"
)

// Config says what a cluster is made of.
type Config struct {
	// Binary is the millrace that runs.
	Binary string
	// Dir holds everything. It is made if it is missing; no other cluster has used it.
	Dir string
	// Masters and Workers are how many there are at the start.
	Masters, Workers int
	// Cache is the size of each worker's cache, as in its configuration.
	Cache string
	// Memory is the size of a tier in memory before it; empty: none.
	Memory string
	// MasterTOML, WorkerTOML and MountTOML are lines put into the sections
	// [master], [worker] and [fuse] of every such process.
	MasterTOML, WorkerTOML, MountTOML string
	// Hosts makes each worker one of a host of its own, whose host_id is the
	// worker's name.
	Hosts bool
	// TierTOML are lines put into each [[worker.tier]].
	TierTOML string
	// Secure requires security from the start, with Dir and LocalRoots as the local roots.
	// Commands and clients are an administrator's; mounts may read everything.
	Secure     bool
	LocalRoots []string
	// CA is the directory of an existing certificate authority; empty: a new one is made.
	CA string
	// Env is added to the environment of every process.
	Env []string
	// Stderr is that of every process; see Process.
	Stderr io.Writer
	// Host says where the process of that name lives; nil: each at a loopback
	// address of its own. Without Secure, such a cluster is open to all hosts.
	Host func(name string) hosts.Place
}

// Cluster is a group of processes. Its methods may be called from any
// goroutine, except that those that change what there is (New, those that
// add a process, Close) are for one at a time.
type Cluster struct {
	// Authority and Admin, the administrator's transport, are those of a cluster with Config.Secure.
	Authority *security.Authority
	Admin     security.Transport

	cfg   Config
	claim net.Listener // of the address 127.x.y.1, which keeps others off 127.x.y; nil with Config.Host
	net   string       // "127.x.y."

	mu       sync.Mutex
	hosts    int // that were given out
	masters  []*Process
	workers  []*Process
	mounts   []*Process
	gateways []*Process
}

// The first host number that is given out; 1 is the claim's.
const firstHost = 10

// New makes a cluster: it claims addresses and writes configurations, and
// starts nothing.
func New(cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, hosts: firstHost}
	if cfg.Secure {
		if err := c.secure(); err != nil {
			return nil, err
		}
	}
	if !cfg.Secure && cfg.Host != nil {
		c.cfg.Env = append([]string{"MILLRACE_SECURITY_MODE=off"}, cfg.Env...)
	}
	if cfg.Host == nil {
		if err := c.claimLoopback(); err != nil {
			return nil, fmt.Errorf("claim loopback addresses: %w", err)
		}
	}
	for range cfg.Masters {
		c.masters = append(c.masters, c.newMaster())
	}
	for _, m := range c.masters {
		if err := c.configureMaster(m, c.masters); err != nil {
			return nil, errors.Join(err, c.unclaim())
		}
	}
	for range cfg.Workers {
		if _, err := c.AddWorker(); err != nil {
			return nil, errors.Join(err, c.unclaim())
		}
	}
	return c, nil
}

func (c *Cluster) claimLoopback() (err error) {
	for range 20 {
		c.net = fmt.Sprintf("127.%d.%d.", 64+rand.N(64), rand.N(256))
		var lc net.ListenConfig
		if c.claim, err = lc.Listen(context.Background(), "tcp", c.net+"1:7700"); err == nil {
			return nil
		}
	}
	return err
}

func (c *Cluster) unclaim() error {
	if c.claim == nil {
		return nil
	}
	claim := c.claim
	c.claim = nil
	return claim.Close()
}

// Masters returns the masters, in the order of their making.
func (c *Cluster) Masters() []*Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.masters)
}

// Workers returns the workers, in the order of their making.
func (c *Cluster) Workers() []*Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.workers)
}

// Addresses returns the masters' gRPC addresses.
func (c *Cluster) Addresses() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var list []string
	for _, m := range c.masters {
		list = append(list, m.Address("grpc"))
	}
	return list
}

// Processes returns all of them: gateways, mounts, workers, and then masters.
func (c *Cluster) Processes() []*Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Concat(c.gateways, c.mounts, c.workers, c.masters)
}

// newProcess makes the next process of a kind, on the host of another one or, for nil, on its own.
func (c *Cluster) newProcess(kind string, number int, beside *Process, ports map[string]int) *Process {
	name := fmt.Sprintf("%s-%d", kind, number)
	p := NewProcess(name, filepath.Join(c.cfg.Dir, name), process.Program{Binary: c.cfg.Binary, Env: c.cfg.Env})
	p.kind, p.Args, p.Stderr = kind, []string{kind, "--config", p.ConfigFile()}, c.cfg.Stderr
	switch {
	case beside != nil:
		p.host, p.Program.Enter = beside.host, beside.Program.Enter
	case c.cfg.Host != nil:
		host := c.cfg.Host(name)
		p.host, p.Program.Enter = host.Address, host.Enter
	default:
		p.host = fmt.Sprint(c.net, c.hosts)
		c.hosts++
	}
	p.addresses = map[string]string{}
	for name, port := range ports {
		p.addresses[name] = net.JoinHostPort(p.host, strconv.Itoa(port))
	}
	p.HTTP = p.Address("http")
	return p
}

func (c *Cluster) configure(p *Process, toml string) error {
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return err
	}
	if c.cfg.Secure {
		p.Security = c.Admin
		p.Setenv("MILLRACE_SECURITY_DIR=" + p.SecurityDir())
		if err := p.Certify(c.Authority); err != nil {
			return err
		}
	}
	return os.WriteFile(p.ConfigFile(), []byte(toml), 0o600)
}

// AddMaster makes one more master, which is not started. It waits for `masters add`.
func (c *Cluster) AddMaster() (*Process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.newMaster()
	c.masters = append(c.masters, p)
	return p, c.configureMaster(p, c.masters[:1])
}

func (c *Cluster) newMaster() *Process {
	return c.newProcess("master", len(c.masters), nil, map[string]int{"grpc": 7760, "raft": 7761, "http": 7762})
}

// configureMaster writes a master's configuration: voters are the masters of
// the group at its first start, none for one that is to be added to a group.
func (c *Cluster) configureMaster(p *Process, voters []*Process) error {
	var b strings.Builder
	c.common(&b)
	fmt.Fprintf(&b, "\n[master]\nid = %q\ndata_dir = %q\nlisten = %q\nraft_listen = %q\nhttp_listen = %q\n%s\n",
		p.Name, p.DataDir(), p.Address("grpc"), p.Address("raft"), p.Address("http"), c.cfg.MasterTOML)
	for _, v := range voters {
		fmt.Fprintf(&b, "\n[[master.voter]]\nid = %q\nraft = %q\n", v.Name, v.Address("raft"))
	}
	return c.configure(p, b.String())
}

func (c *Cluster) common(b *strings.Builder) {
	quoted := make([]string, 0, len(c.masters))
	for _, m := range c.masters {
		quoted = append(quoted, fmt.Sprintf("%q", m.Address("grpc")))
	}
	fmt.Fprintf(b, "[cluster]\nmasters = [%s]\n", strings.Join(quoted, ", "))
}

// AddWorker makes one more worker, which is not started.
func (c *Cluster) AddWorker() (*Process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.newProcess("worker", len(c.workers), nil, map[string]int{"grpc": 7770, "data": 7771, "http": 7772})
	if err := c.configureWorker(p); err != nil {
		return nil, err
	}
	c.workers = append(c.workers, p)
	return p, nil
}

func (c *Cluster) configureWorker(p *Process) error {
	var b strings.Builder
	c.common(&b)
	if c.cfg.Hosts {
		fmt.Fprintf(&b, "host_id = %q\n", p.Name)
	}
	fmt.Fprintf(&b, "\n[worker]\ndata_dir = %q\nlisten = %q\ndata_listen = %q\nhttp_listen = %q\n%s\n",
		p.DataDir(), p.Address("grpc"), p.Address("data"), p.Address("http"), c.cfg.WorkerTOML)
	const tier = "\n[[worker.tier]]\nmedium = %q\ndir = %q\ncapacity = %q\n%s\n"
	if c.cfg.Memory != "" {
		fmt.Fprintf(&b, tier, "memory", p.MemoryDir(), c.cfg.Memory, c.cfg.TierTOML)
	}
	fmt.Fprintf(&b, tier, "ssd", p.CacheDir(), c.cfg.Cache, c.cfg.TierTOML)
	return c.configure(p, b.String())
}

// AddMount makes a FUSE mount of the whole namespace, which is not started, and
// its mount point. flags are further ones of the command.
func (c *Cluster) AddMount(flags ...string) (*Process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.newProcess("mount", len(c.mounts), nil, map[string]int{"http": 7782})
	p.MountPoint = filepath.Join(p.Dir, "mnt")
	p.Args = slices.Concat(p.Args, []string{p.MountPoint}, flags)
	var b strings.Builder
	c.common(&b)
	fmt.Fprintf(&b, "\n[fuse]\ndata_dir = %q\nhttp_listen = %q\n%s\n", p.DataDir(), p.Address("http"), c.cfg.MountTOML)
	if err := c.configure(p, b.String()); err != nil {
		return nil, err
	}
	if err := os.Mkdir(p.MountPoint, 0o700); err != nil {
		return nil, err
	}
	c.mounts = append(c.mounts, p)
	return p, nil
}

// AddGateway makes a gateway on the host of a worker, which is not started. It advertises its WebHDFS.
// toml are further lines of the section [gateway].
func (c *Cluster) AddGateway(beside *Process, toml string) (*Process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.newProcess("gateway", len(c.gateways), beside, map[string]int{"s3": 7790, "webhdfs": 7791, "http": 7792})
	var b strings.Builder
	c.common(&b)
	if c.cfg.Hosts {
		fmt.Fprintf(&b, "host_id = %q\n", beside.Name)
	}
	fmt.Fprintf(&b, "\n[gateway]\ndata_dir = %q\nunix_socket = %q\nhttp_listen = %q\n%s\n", p.DataDir(), filepath.Join(p.Dir, "sock"), p.HTTP, toml)
	fmt.Fprintf(&b, "\n[gateway.s3]\nlisten = %q\n\n[gateway.webhdfs]\nlisten = %[2]q\nadvertise = %[2]q\n", p.Address("s3"), p.Address("webhdfs"))
	c.gateways = append(c.gateways, p)
	return p, c.configure(p, b.String())
}

// Start starts every master and worker and waits until all are ready.
func (c *Cluster) Start(ctx context.Context) error {
	all := append(c.Masters(), c.Workers()...)
	for _, p := range all {
		if err := p.Start(); err != nil {
			return err
		}
	}
	for _, p := range all {
		if err := p.Ready(ctx); err != nil {
			return err
		}
	}
	if c.cfg.Secure {
		_, err := c.Run(ctx, "access", "grant", MountName, "read", "/")
		return err
	}
	return nil
}

// Close closes every process. It may be called again.
func (c *Cluster) Close() (err error) {
	for _, p := range c.Processes() {
		err = errors.Join(err, p.Close())
	}
	return errors.Join(err, c.unclaim())
}

// Leader waits for the master that says it leads. One that was paused while it
// led says nothing.
func (c *Cluster) Leader(ctx context.Context) (leader *Process, err error) {
	err = Until(ctx, func() error {
		for _, m := range c.Masters() {
			if m.Leads(ctx) {
				leader = m
				return nil
			}
		}
		return errors.New("no master leads")
	})
	return leader, err
}

// Followers returns the masters besides one.
func (c *Cluster) Followers(leader *Process) []*Process {
	return slices.DeleteFunc(c.Masters(), func(p *Process) bool { return p == leader })
}

// Client makes a client of the cluster in this process, with the settings that the
// environment gives the other processes. change may be nil.
func (c *Cluster) Client(ctx context.Context, change func(*client.Config)) (*client.Client, error) {
	cfg := client.DefaultConfig()
	if _, err := config.Load(&cfg, config.Sources{Prefix: "MILLRACE_CLIENT", Environ: append(os.Environ(), c.cfg.Env...)}); err != nil {
		return nil, err
	}
	cfg.Masters, cfg.Security = c.Addresses(), c.Admin
	if change != nil {
		change(&cfg)
	}
	return client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
}
