package launch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/cachemaster"
	"millrace/cacheworker"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch/internal/memtier"
	"millrace/launch/internal/up"
	"millrace/tier"
)

// The roles that have both a command and a section of the settings.
const (
	roleMaster = up.RoleMaster
	roleWorker = up.RoleWorker
)

// The names of the roles of a process in addresses.json.
const (
	masterRole = "master-0"
	workerRole = "worker-0"
	mountRole  = "mount-0"
)

// node is one process with the roles that run in it. Listeners are opened
// first, all of them, so that a port in use is reported before anything starts;
// then the roles are made; then they are started one after the other.
type node struct {
	log         *slog.Logger
	warnings    []string // for the parent, if this process runs in the background
	deps        Deps
	settings    *Settings
	addresses   daemon.Addresses
	group       *daemon.Group
	closers     []func() error // in the order of opening; closed in the reverse
	sharesFiles bool           // a mount or a gateway runs beside the worker, and keeps files open too
	created     []string       // directories to remove if the start fails
	manager     daemon.Manager // of the service that this process is
	resources   *resources
	// replace is set when the roles end for an upgrade, and follows their end.
	replace atomic.Pointer[func() error]

	countingLog sync.Once // the roles share one log, so the first alone reports its counters
}

// LeastFiles is the lowest limit of open files that Millrace accepts. With fewer, a process might
// start and then be unable to open a connection or its log.
const LeastFiles = 64

// newNode prepares this process to run as a daemon: it survives the loss of its terminal or log
// reader, and its heap respects the container's memory limit.
func newNode(s *Settings, d Deps) (*node, error) {
	if err := checkPredecessor(d.Process); err != nil {
		return nil, err
	}
	limit, err := OpenFilesLimit()
	if err != nil {
		return nil, err
	}
	if limit < LeastFiles {
		return nil, errs.E(errs.Invalid, "start", "millrace",
			fmt.Errorf("%w: this process may open %d, at least %d are needed", unix.EMFILE, limit, LeastFiles)).WithHint(MoreFiles)
	}
	// A log that nobody reads any more must not end a daemon on the spot: its
	// mount would stay behind, dead.
	signal.Ignore(syscall.SIGPIPE)
	daemon.OutliveHangup()
	if err := limitHeap(d.Environ, nil); err != nil {
		return nil, err
	}
	return &node{
		log: d.Log, deps: d, settings: s, addresses: daemon.Addresses{}, group: daemon.NewGroup(d.Log),
		manager: daemon.Manager(d.Environ.Get(managerEnv)), resources: newResources(d.Process),
	}, nil
}

// managerEnv is systemd's name for the socket of a service's manager.
const managerEnv = "NOTIFY_SOCKET"

// notify reports a state to systemd, if this process is a service.
func (n *node) notify(ctx context.Context, s daemon.State) {
	var err error
	if n.deps.Process.Supervised() {
		err = n.deps.Process.Notify(string(s))
	} else {
		err = n.manager.Tell(context.WithoutCancel(ctx), s)
	}
	if err != nil {
		n.log.WarnContext(ctx, "cannot notify the service manager", "state", s, "err", err)
	}
}

// listen opens a listener of a role and enters its address.
func (n *node) listen(ctx context.Context, role, name string, e daemon.Endpoint) (net.Listener, error) {
	l, err := n.resources.listen(ctx, role+" "+name, e)
	if err != nil {
		return nil, err
	}
	// The role closes its listener too, which makes this a second time.
	n.closers = append(n.closers, func() error {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			return err
		}
		return nil
	})
	n.addresses.Set(role, name, l.Addr().String())
	if e.Network == "tcp" {
		err = n.settings.checkExposed(ctx, role, l.Addr().String())
	}
	return l, err
}

// lock makes a data directory and takes its lock.
func (n *node) lock(dir, setting string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return errs.E(errs.KindOf(err), "make data directory", dir, err).
			WithHint("create it for this user, or name another with --data-dir")
	}
	l, err := n.resources.lock(dir, setting)
	if err != nil {
		return err
	}
	n.closers = append(n.closers, l.Close)
	return nil
}

// close releases what was opened. The group must have ended.
func (n *node) close() error {
	var list []error
	for _, v := range slices.Backward(n.closers) {
		list = append(list, v())
	}
	n.closers = nil
	return errors.Join(list...)
}

// fail ends a start that went wrong: it stops what has been started, and
// returns the reason, or what stopped the group before it.
func (n *node) fail(ctx context.Context, err error) error {
	bound, release := n.group.Bound(ctx)
	defer release()
	if bound.Err() == nil {
		n.group.Fail(err)
	}
	list := []error{context.Cause(ctx), n.finish(ctx)} // the cause is a signal, if one came
	for _, dir := range n.created {
		list = append(list, os.RemoveAll(dir))
	}
	return errors.Join(list...)
}

// finish waits until the roles end, and releases everything.
func (n *node) finish(ctx context.Context) error {
	bound, release := n.group.Bound(ctx)
	<-bound.Done()
	release()
	if n.replace.Load() == nil && n.deps.Process.Inherited().Files == nil {
		n.notify(ctx, daemon.Stopping)
	}
	err := errors.Join(n.group.Wait(ctx), n.close())
	if replace := n.replace.Load(); replace != nil {
		if err != nil {
			n.log.WarnContext(ctx, "a role has ended badly before the upgrade", "error", err)
		}
		return (*replace)()
	}
	return err
}

// serve is finish for a single role. It first notifies systemd when the role is ready, however
// long that takes.
func (n *node) serve(ctx context.Context, ready func() error) error {
	if n.manager != "" && n.until(ctx, ready) == nil {
		n.notify(ctx, daemon.Ready)
	}
	return n.finish(ctx)
}

// registrationWait is how long the manager of a worker's service waits for its masters.
const registrationWait = 10 * time.Second

// readyOrAlone returns a check for serve that also passes if, after registrationWait, no master
// has refused the worker and none accepts a connection: a worker serves its cache without masters.
// If one does accept it, only registration counts, since a worker does not learn of every refusal.
func (n *node) readyOrAlone(ctx context.Context, ready func() error) func() error {
	began := time.Now()
	alone := sync.OnceValue(func() bool { return !anyListens(ctx, n.settings.Cluster.Masters) })
	return func() error {
		err := ready()
		if errors.Is(err, errs.Unavailable) && time.Since(began) >= registrationWait && alone() && ctx.Err() == nil {
			n.log.WarnContext(ctx, "reporting the service as started, although no master can be reached", "role", roleWorker, "err", err)
			return nil
		}
		return err
	}
}

// anyListens reports whether one of the addresses accepts a connection.
func anyListens(ctx context.Context, addresses []string) bool {
	d := net.Dialer{Timeout: 2 * time.Second}
	return slices.ContainsFunc(addresses, func(address string) bool {
		c, err := d.DialContext(ctx, "tcp", address)
		if err == nil {
			_ = c.Close()
		}
		return err == nil
	})
}

// waitReady waits until a role is ready, for at most startTimeout.
func (n *node) waitReady(ctx context.Context, what string, ready func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	err := n.until(ctx, ready)
	if err == nil || errors.Is(err, errs.Invalid) {
		return err
	}
	return errs.E(errs.Timeout, "start", what, err)
}

// until polls ready until it succeeds, ctx ends, a role ends, or it returns errs.Invalid, which
// waiting cannot fix. It returns the last result.
func (n *node) until(ctx context.Context, ready func() error) error {
	ctx, release := n.group.Bound(ctx)
	defer release()
	tick := time.NewTicker(pollInterval / 2)
	defer tick.Stop()
	for {
		err := ready()
		if err == nil || errors.Is(err, errs.Invalid) {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return err
		}
	}
}

// startTimeout is how long a role may take to be ready in `up`, recovery of a
// large cache included.
const startTimeout = 2 * time.Minute

// socket describes one TCP listener of a role: where to store it, its name in addresses.json, its
// description, its address, and the flag and key that change it.
type socket struct {
	to                          *net.Listener
	name, what, addr, flag, key string
}

func (n *node) listenAll(ctx context.Context, role string, sockets []socket) (err error) {
	for _, s := range sockets {
		if *s.to, err = n.listen(ctx, role, s.name, tcp(s.what, s.addr, s.flag, s.key)); err != nil {
			return err
		}
	}
	return nil
}

// masterListeners are the sockets of a master.
type masterListeners struct{ grpc, raft, http net.Listener }

func (n *node) listenMaster(ctx context.Context) (l masterListeners, err error) {
	c := &n.settings.Master
	err = n.listenAll(ctx, masterRole, []socket{
		{&l.grpc, "grpc", "the master's gRPC", c.Listen, "--master-port", "master.listen"},
		{&l.raft, "raft", "the master's Raft", c.RaftListen, "--raft-port", "master.raft_listen"},
		{&l.http, "http", "the master's HTTP", c.HTTPListen, "--master-http-port", "master.http_listen"},
	})
	return l, err
}

func tcp(what, addr, flag, key string) daemon.Endpoint {
	return daemon.Endpoint{What: what, Network: "tcp", Address: addr, Setting: flag + " or " + key}
}

// startMaster makes the master and starts it.
func (n *node) startMaster(ctx context.Context, l masterListeners) (*cachemaster.Master, error) {
	if err := os.MkdirAll(n.settings.Master.DataDir, 0o700); err != nil {
		return nil, errs.Wrap(err, "make data directory", n.settings.Master.DataDir)
	}
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	through, err := n.secure(ctx, security.Master, n.settings.Master.DataDir, reg)
	if err != nil {
		return nil, err
	}
	secret := func() (string, error) { return readEventsSecret(n.settings.Master.EventsSecretFile) }
	if _, err := secret(); err != nil {
		return nil, err
	}
	if err := security.CheckPrivate(n.settings.Master.EventsSecretFile); err != nil {
		n.log.WarnContext(ctx, "other users can read the events secret", "error", err)
	}
	httpAddr := n.settings.advertiseMaster(ctx, l)
	m, err := cachemaster.New(n.settings.Master.Config, cachemaster.Deps{
		UFS: confinedStores(through), GRPC: l.grpc, Raft: l.raft, HTTPAddr: httpAddr, DataDir: n.settings.Master.DataDir,
		Masters: n.settings.Cluster.Masters, Version: n.deps.Version, Security: through,
	}, n.log.With("role", "master"), reg)
	if err != nil {
		return nil, err
	}
	ops := n.opsServer(roleMaster, l.http, through, reg, m.Ready)
	ops.Handle("POST /events", daemon.Encrypted, m.Events(secret, &http.Transport{Proxy: http.ProxyFromEnvironment}))
	if err := n.serveConsole(ctx, ops, l, through); err != nil {
		return nil, err
	}
	n.group.Start(ctx, "master HTTP", ops.Run)
	n.group.Start(ctx, "master", m.Run)
	return m, nil
}

// workerListeners are the sockets of a worker.
type workerListeners struct{ grpc, data, http, unix net.Listener }

func (n *node) listenWorker(ctx context.Context) (l workerListeners, err error) {
	c := &n.settings.Worker
	err = n.listenAll(ctx, workerRole, []socket{
		{&l.grpc, "grpc", "the worker's gRPC", c.Listen, "--worker-port", "worker.listen"},
		{&l.data, "data", "the worker's data plane", c.DataListen, "--data-port", "worker.data_listen"},
		{&l.http, "http", "the worker's HTTP", c.HTTPListen, "--worker-http-port", "worker.http_listen"},
	})
	if err != nil {
		return l, err
	}
	socket := c.UnixSocket
	if socket == "" {
		if socket, err = daemon.SocketPath(c.DataDir, "worker.sock"); err != nil {
			return l, err
		}
	}
	l.unix, err = n.listen(ctx, workerRole, "unix", daemon.Endpoint{
		What: "the worker's data plane", Network: "unix", Address: socket, Setting: "worker.unix_socket",
	})
	return l, err
}

// startWorker opens the cache directories, makes the worker and starts both.
func (n *node) startWorker(ctx context.Context, l workerListeners, memory memtier.Tier, masters []string) (*cacheworker.Worker, error) {
	c := &n.settings.Worker
	if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
		return nil, errs.Wrap(err, "make data directory", c.DataDir)
	}
	id, err := cacheworker.LoadIdentity(c.DataDir)
	if err != nil {
		return nil, err
	}
	caches, err := n.prepareCaches(ctx, memory, id.ClusterID)
	if err != nil {
		return nil, err
	}
	host := n.settings.Cluster.HostID
	if host == "" {
		if host, err = cacheworker.BootID(); err != nil {
			return nil, err
		}
	}
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	through, err := n.secure(ctx, security.Worker, c.DataDir, reg)
	if err != nil {
		return nil, err
	}
	log := n.log.With("role", "worker")
	// The store tells the worker, which is made with the store.
	var worker atomic.Pointer[cacheworker.Worker]
	store, err := tier.Open(caches, tier.Options{
		ClusterID: id.ClusterID,
		Moves:     c.MoveConfig,
		Rules:     cacheworker.LoadRules(c.DataDir),
		OnChange: func(b tier.BlockState) {
			if w := worker.Load(); w != nil {
				w.OnBlockChange(b)
			}
		},
		Refetch: func(ctx context.Context, f tier.File, page int64) ([]byte, error) {
			w := worker.Load()
			if w == nil {
				return nil, errs.E(errs.Unavailable, "", "", errors.New("the worker has not started yet"))
			}
			return w.Refetch(ctx, f, page)
		},
	}, log, reg)
	if err != nil {
		return nil, explainCache(err)
	}
	n.closers = append(n.closers, store.Close)
	tracer, err := n.tracer(ctx, roleWorker)
	if err != nil {
		return nil, err
	}
	reached := c.advertisedHost(ctx, l, masters)
	w, err := cacheworker.New(c.Config, cacheworker.Deps{
		Store: store, UFS: confinedStores(through), Masters: masters, GRPC: l.grpc, Data: l.data, Unix: l.unix,
		HTTPAddr: advertised(l.http.Addr().String(), reached), DataDir: c.DataDir, BootID: host, AdvertiseHost: reached, Tracer: tracer,
		Version: n.deps.Version, Security: through,
	}, log, reg)
	if err != nil {
		return nil, err
	}
	worker.Store(w)
	n.group.Start(ctx, "cache directories", store.Run)
	n.group.Start(ctx, "worker HTTP", n.opsServer(roleWorker, l.http, through, reg, w.Ready).Run)
	n.group.Start(ctx, "worker", w.Run)
	return w, nil
}
