package launch

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch/internal/memtier"
	"millrace/launch/internal/up"
	"millrace/tier"
	"millrace/ufs"
)

// Plan describes the cluster that Up runs on this host.
type Plan struct {
	URI        string            // of the under-store bound at /
	UFSOptions map[string]string // none: those of the last start
	DataDir    string            // absolute
	MountPoint string            // absolute; empty: no mount
	// MountOptions are the mount's options as the user wrote them, for the hint on how to
	// mount again. The settings already hold their values.
	MountOptions string
	// Caches are the cache directories. None: one in DataDir, with a share of
	// what is free there.
	Caches []tier.Config
	// MemoryGiven says that the user chose the size of the memory tier, which is in the
	// settings. Otherwise it is a share of the memory.
	MemoryGiven bool

	// IdleExit stops the cluster when no program has been connected to the gateway's local
	// socket for so long; 0: never.
	IdleExit time.Duration

	// Masters and Workers are how many there are, each a process of its own, with
	// Limits. Both 0: as in an earlier start of DataDir, and all roles in this
	// process if there was none.
	Masters, Workers int
	Limits           Limits
}

// Running is a cluster that serves reads.
type Running struct {
	MasterHTTP string // HOST:PORT of a master's HTTP server
}

// Up runs a cluster until ctx ends or a role does. It calls ready once, when reads
// work, and stops if that fails. It enters what it decides in the settings. Before it stops,
// it waits for the uploads of write-back, and fails if changes stay pending.
func Up(ctx context.Context, s *Settings, d Deps, wanted Plan, ready func(Running) error) error {
	s.Master.DataDir, s.Worker.DataDir = filepath.Join(wanted.DataDir, roleMaster), filepath.Join(wanted.DataDir, roleWorker)
	s.Gateway.DataDir = wanted.DataDir
	if uid, gid := d.Environ.sudoUser(); uid != 0 && !s.Security.ServesAnyHost() {
		s.Worker.DescriptorUIDs = append(s.Worker.DescriptorUIDs, uid)
		s.FUSE.SudoUID, s.FUSE.SudoGID = uint32(uid), uint32(gid)
	}
	if err := s.NeedDirs(roleWorker); err != nil {
		return err
	}
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	c := &localCluster{node: n, wanted: wanted, resumes: n.resources.mount() != nil}
	if err := c.makePlan(ctx); err != nil {
		return err
	}
	if d.Process.Checking() != 0 {
		return n.passCheck(wanted.DataDir, security.Master, security.Worker, security.Admin)
	}
	c.rollback = up.NewRollback(wanted.DataDir)
	if err := c.start(ctx, ready); err != nil {
		return errors.Join(n.fail(ctx, err), c.rollback.RemoveDirs())
	}
	return errors.Join(n.finish(ctx), c.rollback.RemoveDirs())
}

// request returns what the plan and the settings ask for.
func (p *Plan) request(s *Settings) up.Request {
	return up.Request{
		URI: p.URI, UFSOptions: p.UFSOptions, DataDir: p.DataDir, MountPoint: p.MountPoint,
		Caches: p.Caches, Memory: s.Worker.Memory, MemoryDir: s.Worker.MemoryDir,
		MemoryGiven: p.MemoryGiven,
		Masters:     p.Masters, Workers: p.Workers, InstanceMemory: p.Limits.Memory,
		MasterListen: map[string]string{"grpc": s.Master.Listen, "raft": s.Master.RaftListen, "http": s.Master.HTTPListen},
		WorkerListen: map[string]string{"grpc": s.Worker.Listen, "data": s.Worker.DataListen, "http": s.Worker.HTTPListen},
	}
}

// localCluster is the process of `up`, which starts the roles of a plan.
type localCluster struct {
	*node

	wanted Plan
	// resumes says that it follows an upgrade. Its mount then does not answer until the end of the start.
	resumes  bool
	plan     *up.Plan
	memory   memtier.Tier // of a worker in this process
	rollback *up.Rollback

	masters    []string // gRPC addresses
	masterHTTP string
	mountHTTP  net.Listener
	gateway    gatewayListeners
}

// makePlan decides what to start and checks the under-store. It creates nothing.
func (c *localCluster) makePlan(ctx context.Context) (err error) {
	request := c.wanted.request(c.settings)
	if c.resumes {
		request.MountPoint = ""
	}
	c.plan, err = up.NewPlan(request)
	if _, ok := errors.AsType[*up.PortError](err); ok {
		return &SettingsError{err}
	} else if err != nil {
		return err
	}
	c.plan.MountPoint = c.wanted.MountPoint
	w := &c.settings.Worker
	w.Tiers, w.Memory = c.plan.Caches, c.plan.Memory
	if c.memory, err = w.memory(c.plan.MemoryGiven, w.DataDir); err != nil {
		return err
	}
	if err := c.notFromItself(c.plan.URI, c.plan.Options()); err != nil || c.resumes {
		return err
	}
	empty, err := c.plan.Probe(ctx, UnderStores())
	if c.plan.StartsWithout(err) {
		c.log.WarnContext(ctx, "the under-store is unreachable; starting all the same, since changes may be pending", "error", err)
		return nil
	}
	if empty && c.plan.URI != ufs.NativeURI {
		c.log.WarnContext(ctx, "the under-store is empty: is its URI correct?", "uri", c.plan.URI)
	}
	return err
}

// start starts all roles, and reports that reads work.
func (c *localCluster) start(ctx context.Context, ready func(Running) error) error {
	if err := c.lock(c.plan.DataDir, "--data-dir"); err != nil {
		return err
	}
	c.rollback.Record(c.plan, daemon.AddressesFile, auditFile)
	c.closers = append(c.closers, c.rollback.RemoveState)
	startServers := c.startInProcess
	if len(c.plan.Layout.Instances) > 0 {
		startServers = c.startInstances
	}
	for _, step := range []func(context.Context) error{c.prepareMountPoint, startServers, c.flushAtEnd, c.startClients} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	c.rollback.Commit()
	if c.created = nil; c.resumes {
		return nil
	}
	masterHTTP := advertised(c.masterHTTP, hostAddress(ctx, nil).String())
	if c.settings.Master.Console.Enabled {
		c.log.InfoContext(ctx, "open the console in a browser", "url", c.settings.ConsoleURL(masterHTTP))
	}
	err := ready(Running{MasterHTTP: masterHTTP})
	c.notify(ctx, daemon.Ready)
	return errors.Join(err, c.notifyParent())
}

// prepareMountPoint creates the mount point if it is missing, and checks now what would
// otherwise fail after everything else has started.
func (c *localCluster) prepareMountPoint(ctx context.Context) error {
	point := c.plan.MountPoint
	if point == "" || c.resumes {
		c.rollback.MountPoint = c.resources.notes[madeMountPointNote]
		return nil
	}
	if err := c.plan.CheckMountPoint(); err != nil {
		return err
	}
	if err := c.rollback.MakeMountPoint(point); err != nil {
		return err
	}
	c.resources.notes[madeMountPointNote] = c.rollback.MountPoint
	m, err := fuse.New(c.settings.FUSE.Config, point, "/", nil, c.log, nil)
	if err != nil {
		return err
	}
	return m.Check(ctx)
}

// startInProcess starts one master and one worker in this process.
func (c *localCluster) startInProcess(ctx context.Context) error {
	c.sharesFiles = c.plan.MountPoint != "" || c.settings.Gateway.Enabled
	ml, err := c.listenMaster(ctx)
	if err != nil {
		return err
	}
	c.masters, c.masterHTTP = []string{ml.grpc.Addr().String()}, ml.http.Addr().String()
	if err := os.MkdirAll(c.settings.Worker.DataDir, 0o700); err != nil {
		return errs.Wrap(err, "make data directory", c.settings.Worker.DataDir)
	}
	wl, err := c.listenWorker(ctx)
	if err != nil {
		return err
	}
	if err := c.listenClients(ctx); err != nil {
		return err
	}
	m, err := c.startMaster(ctx, ml)
	if err != nil {
		return err
	}
	if err := c.waitReady(ctx, "master", m.Ready); err != nil {
		return err
	}
	defer c.keepSession(ctx, c.masters, c.resources.mount())()
	w, err := c.startWorker(ctx, wl, c.memory, c.masters)
	if err != nil {
		return err
	}
	ready := func() error {
		err := w.Ready()
		if errors.Is(err, errs.Stale) { // no other master will come
			return errs.E(errs.Invalid, "use data directory", c.plan.DataDir, errors.New(err.Error()))
		}
		return err
	}
	if err := c.waitReady(ctx, "worker", ready); err != nil {
		return err
	}
	return c.bind(ctx, w.Refresh)
}

// listenClients opens the listeners of the mount and the gateway. They are the last ones, so
// it writes addresses.json.
func (c *localCluster) listenClients(ctx context.Context) (err error) {
	if c.plan.MountPoint != "" {
		c.mountHTTP, err = c.listen(ctx, mountRole, "http", tcp("the mount's HTTP", c.settings.FUSE.HTTPListen, "--mount-http-port", "fuse.http_listen"))
	}
	if err == nil && c.settings.Gateway.Enabled {
		c.gateway, err = c.listenGateway(ctx, true)
	}
	if err != nil {
		return err
	}
	return c.addresses.Write(c.plan.DataDir)
}

// bind mounts the under-store at /, and waits until a stat through the cluster works. refresh
// makes the worker fetch the new mount table at once.
func (c *localCluster) bind(ctx context.Context, refresh func(context.Context) error) error {
	ctx, release := c.group.Bound(ctx)
	defer release()
	return c.withAdmin(ctx, func(cl *client.Client) error {
		if c.resumes { // it is bound, and its mount must come back whatever the under-store does
			ctx, cancel := context.WithTimeout(ctx, startTimeout)
			defer cancel()
			_, err := WaitServing(ctx, cl)
			return err
		}
		if err := c.plan.LeaveWriteBack(ctx, cl, c.uploads(ctx)); err != nil { // which takes as long as the uploads do
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		warnings, err := c.plan.Bind(ctx, cl)
		if err != nil {
			return err
		}
		c.warnOfLimitations(ctx, warnings)
		if err := refresh(ctx); err != nil {
			return err
		}
		if _, err := WaitServing(ctx, cl); err != nil {
			return err
		}
		_, err = cl.Stat(ctx, "/", client.StatOptions{})
		return err
	})
}

// warnOfLimitations reports the masters' warnings about the under-store, and where its copies are.
func (c *localCluster) warnOfLimitations(ctx context.Context, warnings []string) {
	if several := len(c.plan.Layout.Of(roleWorker)) > 1; several && (c.plan.URI == ufs.NativeURI || c.plan.WritesBack()) {
		warnings = append(warnings, "each worker counts as a host, but all copies of a file are on this one")
	} else if said := strings.Contains(strings.Join(warnings, " "), "copies=1"); c.plan.WritesBack() && c.plan.Copies() == "1" && !said {
		warnings = append(warnings, "until it is uploaded, a file has one copy, in "+cmp.Or(c.settings.Worker.DurableDir, c.plan.DataDir))
	}
	c.warnings = append(c.warnings, warnings...)
	for _, w := range warnings {
		c.log.WarnContext(ctx, "the under-store can be written, with a limitation", "limitation", w)
	}
}

// startClients starts the gateway and the mount, as far as they are wanted.
func (c *localCluster) startClients(ctx context.Context) error {
	point := c.plan.MountPoint
	if c.settings.Gateway.Enabled {
		limit, err := OpenFilesLimit()
		if err != nil {
			return err
		}
		gateway, err := c.startGateway(ctx, c.gateway, c.masters, filesOfGateway(limit, true, point != ""))
		if err != nil {
			return err
		}
		if c.wanted.IdleExit > 0 {
			c.exitWhenIdle(ctx, gateway, c.wanted.IdleExit)
		}
	}
	if point == "" {
		return nil
	}
	return c.startMount(ctx, mountSpec{
		point: point, root: "/", dataDir: c.plan.DataDir, options: c.wanted.MountOptions, masters: c.masters, http: c.mountHTTP,
	})
}
