package cacheworker

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/durabledir"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/layout"
	"millrace/cacheworker/internal/loader"
	"millrace/cacheworker/internal/mounttable"
	"millrace/cacheworker/internal/native"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/readahead"
	"millrace/cacheworker/internal/referral"
	"millrace/cacheworker/internal/report"
	"millrace/cacheworker/internal/sender"
	"millrace/cacheworker/internal/upload"
	"millrace/cacheworker/writes"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/tracing"
	"millrace/tier"
	"millrace/ufs"
)

// Deps are the dependencies of a worker. It closes the listeners and nothing else.
type Deps struct {
	Store    *tier.Store  // opened; run, flushed and closed by its owner after Run has returned
	UFS      ufs.Registry // the kinds of under-stores
	Masters  []string     // gRPC addresses, HOST:PORT
	GRPC     net.Listener // for masters
	Data     net.Listener // for clients and other workers
	Unix     net.Listener // the same for this host; may be nil
	HTTPAddr string       // where the owner serves metrics; "" for nowhere
	DataDir  string       // holds the identity, the mount table, the rules, and the masters' addresses and history
	BootID   string       // see BootID
	Version  string       // of the program, for others to see
	// AdvertiseHost is the host name or address by which others reach the
	// listeners; "" is that to which they are bound, and the host's name where
	// they are bound to all addresses.
	AdvertiseHost string
	// Security is how connections to and from masters, clients and other workers
	// are made.
	Security security.Transport
	// Data plane bounds; the zero value is blockio's default.
	DataPlane blockio.ServerConfig
	// Tracer exports the spans of reads that clients trace. It may be nil.
	Tracer *tracing.Tracer
}

// Worker serves cached blocks. Make it with New; all its methods are safe for
// concurrent use.
type Worker struct {
	cfg       Config
	deps      Deps
	log       *slog.Logger
	tier      *tier.Store
	counters  *counters
	addresses *api.WorkerAddresses

	// What the worker knows of its cluster.
	identity    *identity
	masters     *report.Masters
	mounts      *mounttable.Table
	watch       *ufs.Watch // of the under-stores
	owners      *placement.View
	rules       *ruleTable
	modes       *modeGuard
	localRights *access.Cache[string, access.Rights] // by the names of this host's users
	adoptMutex  sync.Mutex                           // orders what masters say

	// Reads.
	data      *blockio.Server
	ahead     *readahead.Tracker
	heat      *heat
	hot       *hotFiles
	referrals *referral.Table
	crowds    *crowds

	// Misses and loads.
	sem     *admit.Semaphore
	peers   *origin.Peers
	source  *origin.UnderStore // has every file at first hand; verification and repair ask no other
	layouts *layout.Table
	fetcher *fetch.Fetcher
	loader  *loader.Loader

	// Writes.
	writes  *writes.Service
	written *writeHost
	sender  *sender.Sender
	drafts  draftsPlace
	durable []*durabledir.Dir
	native  *native.Service
	uploads *upload.Service

	isKnown   atomic.Bool           // to the cluster
	refusal   atomic.Pointer[error] // why the last master that answered does not accept the worker
	isServing atomic.Bool
	stopping  chan struct{} // closed when nothing more is admitted
	beginStop sync.Once
}

// New makes a worker with the identity that deps.DataDir holds, or a new one,
// and begins a new start epoch. It starts nothing and calls nobody.
func New(cfg Config, deps Deps, log *slog.Logger, reg prometheus.Registerer) (*Worker, error) {
	if err := cfg.Validate(); err != nil {
		return nil, errs.E(errs.Invalid, "configure worker", "", err)
	}
	if err := os.MkdirAll(deps.DataDir, 0o700); err != nil {
		return nil, errs.Wrap(err, "make data directory", deps.DataDir)
	}
	id, err := startIdentity(deps.DataDir, time.Now())
	if err != nil {
		return nil, err
	}
	if deps.DataPlane.MaxConnections == 0 {
		deps.DataPlane = blockio.DefaultServerConfig()
		deps.DataPlane.DrainTimeout = cfg.DrainTimeout
		deps.DataPlane.CongestionControl = cfg.CongestionControl
		deps.DataPlane.DescriptorUIDs = cfg.DescriptorUIDs
	}
	deps.DataPlane.Security, deps.DataPlane.Tracer = deps.Security, deps.Tracer
	w := &Worker{
		cfg: cfg, log: log, tier: deps.Store, deps: deps, identity: id,
		counters: &counters{}, stopping: make(chan struct{}), owners: placement.NewView(id.current().WorkerID), heat: newHeat(),
		hot: newHotFiles(deps.Store, int64(cfg.HotFiles)),
	}
	w.ahead = readahead.New(readahead.Config{
		Max: int64(cfg.ReadaheadMax), Budget: w.capacity().least / aheadShare, RequestSize: int64(cfg.FetchSize),
	})
	if err := errors.Join(w.counters.register(reg, w.ahead), w.hot.register(reg), registerWatch(reg, w)); err != nil {
		return nil, err
	}
	if w.addresses, err = addressesOf(deps); err != nil {
		return nil, err
	}
	w.addresses.FailureDomain = cfg.FailureDomain
	w.watch = ufs.NewWatch(func(ctx context.Context, id uint64) (ufs.Store, func(), error) { return w.mounts.Store(ctx, id) }, true, log)
	w.sender = sender.New(cfg.UploadStall.Std())
	w.mounts, err = mounttable.Open(mounttable.Config{
		DataDir: deps.DataDir, Registry: deps.UFS, Native: w.nativeStore, Observer: w.counters, Watch: w.watch,
		Throttled: w.sender.Throttled,
		Cache:     deps.Store, KeepUnbound: cfg.KeepUnbound.Std(), Log: log,
	})
	if err != nil {
		return nil, err
	}
	if w.rules, err = openRuleTable(deps.DataDir, deps.Store, w.mounts, w.owners); err != nil {
		return nil, err
	}
	w.data = blockio.NewServer(deps.DataPlane, blockio.Identity{WorkerID: id.current().WorkerID, BootID: deps.BootID}, w, log, reg)
	w.masters, err = report.New(report.Config{
		Addresses: deps.Masters, DataDir: deps.DataDir, Security: deps.Security, Log: log,
		Heartbeat: cfg.Heartbeat.Std(), Timeout: cfg.MasterTimeout.Std(),
		ReportInterval: cfg.ReportInterval.Std(), ReportQueue: cfg.ReportQueue,
	}, member{w})
	if err != nil {
		return nil, err
	}
	w.durable = durabledir.Open(durabledir.Config{
		Path: cfg.DurableDir, DataDir: deps.DataDir, Worker: string(w.ID()), CacheDirs: w.cacheDirs(), Needed: w.keepsFiles, Log: log,
	}, cfg.ExtraDurableDirs)
	if err := w.openWrites(reg); err != nil {
		return nil, err
	}
	w.native = w.newNative()
	w.uploads = upload.New(upload.Config{Worker: string(w.ID()), Open: w.uploadTarget, Tree: w.native, Sender: w.sender})
	w.localRights, w.modes = access.NewCache(w.masters.RightsOf), w.newModeGuard()
	if err := w.openMissPath(reg); err != nil {
		return nil, err
	}
	return w, nil
}

// idleFetchers bounds the goroutines that are kept for fetches.
const idleFetchers = 64

// openMissPath connects the loader, the fetcher and its origins.
func (w *Worker) openMissPath(reg prometheus.Registerer) (err error) {
	w.sem = admit.NewSemaphore(int64(w.cfg.MaxInflightBytes), w.cfg.FetchConcurrency)
	w.referrals, w.crowds = referral.NewTable(w.ID()), newCrowds()
	w.peers = origin.NewPeers(origin.PeersConfig{
		Masters: w.masters.Locators, Placement: w.owners, Semaphore: w.sem, Security: w.deps.Security,
		Timeout: w.cfg.PeerTimeout.Std(), Counters: &w.counters.origins, Log: w.log,
	})
	w.source, err = origin.NewUnderStore(origin.UnderStoreConfig{
		Mounts: w.mounts, Trees: w.native, Watch: w.watch, Peers: w.peers, Refresh: w.refresh,
		Semaphore: w.sem, Tier: w.tier, Security: w.deps.Security, Counters: &w.counters.origins,
	}, reg)
	w.fetcher = fetch.New(fetch.Config{
		Tier: w.tier, Origin: origin.Chain{w.peers, w.source}, Placement: w.owners,
		RequestSize: int64(w.cfg.FetchSize), Goroutines: min(w.cfg.FetchConcurrency, idleFetchers), Replaces: w.replaces,
	})
	w.layouts = layout.NewTable(layout.Config{InTree: w.mounts.InTree, Extents: w.native.Extents})
	w.loader = loader.New(loader.Config{
		Worker: w.ID(), Tier: w.tier, Fetcher: w.fetcher, Source: w.source, Layouts: w.layouts, Accept: w.acceptLoad,
		Concurrency: w.cfg.LoadConcurrency, Capacity: w.capacity().most, Window: w.mounts.Window,
	})
	return errors.Join(err, registerSemaphore(reg, w.sem))
}

// acceptLoad is loader.Config.Accept.
func (w *Worker) acceptLoad(ctx context.Context, t *block.Ticket) error {
	if err := w.checkTicket(ctx, t); err != nil {
		return err
	}
	w.rules.apply() // the mount may be only a moment old
	return nil
}

// addressesOf says where others reach the listeners.
func addressesOf(deps Deps) (*api.WorkerAddresses, error) {
	advertise := func(l net.Listener) (string, error) {
		tcp, ok := l.Addr().(*net.TCPAddr)
		if !ok || deps.AdvertiseHost == "" && !tcp.IP.IsUnspecified() {
			return l.Addr().String(), nil
		}
		host := deps.AdvertiseHost
		if host == "" {
			var err error
			if host, err = os.Hostname(); err != nil {
				return "", errs.Wrap(err, "find the host's name", "")
			}
		}
		_, port, err := net.SplitHostPort(tcp.String())
		return net.JoinHostPort(host, port), err
	}
	a := &api.WorkerAddresses{Http: deps.HTTPAddr, BootId: deps.BootID}
	var errGRPC, errData error
	a.Grpc, errGRPC = advertise(deps.GRPC)
	a.Data, errData = advertise(deps.Data)
	if deps.Unix != nil {
		a.UnixSocket = deps.Unix.Addr().String()
	}
	return a, errors.Join(errGRPC, errData)
}

// ID returns the worker's stable ID.
func (w *Worker) ID() block.WorkerID { return w.identity.current().WorkerID }

// OnBlockChange is to be the tier's Options.OnChange: it passes on to the
// masters what the tier holds of a block. It may be called before Run.
func (w *Worker) OnBlockChange(s tier.BlockState) {
	if s.CachedBytes == 0 && s.Index == 0 {
		w.hot.drop(s.File)
	}
	w.masters.NoteBlock(s)
}

// Ready returns nil when the worker serves and the cluster knows it. It is
// errs.Invalid if the worker or a directory of its belongs to another cluster, and
// errs.Incompatible if its masters speak another protocol. It is errs.Stale while the masters
// run on an old image, and errs.Exists if another worker has its ID.
func (w *Worker) Ready() error {
	switch refusal := w.masters.Refusal(); {
	case !w.isServing.Load():
		return errs.E(errs.Unavailable, "", "", errors.New("the worker is not serving"))
	case refusal != nil:
		return refusal
	case w.refusal.Load() != nil && *w.refusal.Load() != nil:
		return *w.refusal.Load()
	case !w.isKnown.Load():
		return errs.E(errs.Unavailable, "", "", errors.New("the worker is not registered with a master yet"))
	}
	return nil
}

// maxRPCConnections is the limit that the peers of the gRPC port share: masters, and the workers
// with which this one has segments in common.
const maxRPCConnections = 4096

// Run serves until ctx ends or a listener fails, and returns when everything
// it started has ended. The order of the stop is: admit no more requests and
// leave the masters, let requests in flight end, end tasks and fetches, close
// the under-stores, tell the masters what is cached in the end. The tier is its
// owner's to flush, after Run. Each step takes its bounded time; a request to an
// under-store that neither answers nor can be canceled is left behind.
func (w *Worker) Run(ctx context.Context) error {
	rpcs := rpcconn.NewServer(mastersOnly(w.deps.Security, w.masters.Refusal)) //nolint:contextcheck // each call has its own
	api.RegisterWorkerServiceServer(rpcs, rpc{w: w})
	api.RegisterReplicaServiceServer(rpcs, w.native.Node)
	api.RegisterUploadServiceServer(rpcs, w.uploads)
	api.RegisterCopyServiceServer(rpcs, w.newCopier())

	if err := w.hot.open(); err != nil {
		w.log.Warn("small files are served from the cache directories alone", "err", err)
	}
	w.mounts.Resume()
	// The group's context ends with ctx or with the first that fails, which
	// ends the others in the order above.
	g, gctx := errgroup.WithContext(ctx)
	listeners := []net.Listener{w.deps.Data}
	if w.deps.Unix != nil {
		listeners = append(listeners, w.deps.Unix)
	}
	for _, l := range listeners {
		g.Go(func() error { return w.data.Serve(gctx, l) })
	}
	g.Go(func() error {
		err := rpcs.Serve(fairshare.Listener(w.deps.GRPC, maxRPCConnections))
		if gctx.Err() != nil {
			return nil //nolint:nilerr // it was told to stop
		}
		return errs.Wrap(err, "serve", w.deps.GRPC.Addr().String())
	})
	g.Go(func() error {
		<-gctx.Done()
		w.isServing.Store(false)
		w.beginStop.Do(func() { close(w.stopping) }) // ends load tasks
		rpcs.Stop(w.cfg.DrainTimeout.Std())
		return nil
	})
	g.Go(func() error { w.masters.Run(gctx); return nil })
	g.Go(func() error { w.watch.Run(gctx); return nil })
	g.Go(func() error { w.rules.run(gctx, w.log); return nil })
	g.Go(func() error { everySecond(gctx, w.freeExpired); return nil })
	g.Go(func() error { everySecond(gctx, w.refreshExpired); return nil })
	var writing sync.WaitGroup
	writing.Go(func() { w.writes.Run(gctx) })
	writing.Go(func() { w.written.run(gctx) })
	for _, d := range w.durable {
		writing.Go(func() { d.Run(gctx) })
	}
	writing.Go(func() { w.native.Run(gctx) })
	writing.Go(func() { w.uploads.Run(gctx) })
	w.isServing.Store(true)
	w.log.Info("worker serves", "id", string(w.ID()), "epoch", w.identity.current().StartEpoch,
		"grpc", w.addresses.GetGrpc(), "data", w.addresses.GetData(), "unix", w.addresses.GetUnixSocket())

	err := g.Wait()
	if !waitFor(&writing, 2*stopTimeout) { // native.Run may wait a second each for replicas, their report and its session
		w.log.Warn("uploads do not end and are left behind", "after", 2*stopTimeout)
	}
	w.fetcher.Stop()
	if !waitFor(w.fetcher, stopTimeout) {
		w.log.Warn("requests to under-stores do not end and are left behind", "after", stopTimeout)
	}
	w.peers.Close()
	w.hot.close()
	w.mounts.Close()
	if !waitFor(w.mounts, stopTimeout) {
		w.log.Warn("under-stores are still in use and are left open", "after", stopTimeout)
	}
	w.masters.Flush(context.WithoutCancel(ctx))
	w.masters.Close()
	w.log.Info("worker stopped")
	return err
}

// stopTimeout bounds each of the last steps of a stop.
const stopTimeout = 2 * time.Second

// waitFor reports whether the group came to its end within d. If it did not,
// a goroutine goes on waiting for it.
func waitFor(g interface{ Wait() }, d time.Duration) bool {
	ended := make(chan struct{})
	go func() {
		g.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return true
	case <-time.After(d):
		return false
	}
}

// untilStop returns ctx, but ended when the worker stops. The caller calls
// release when it has no more use for it.
func (w *Worker) untilStop(ctx context.Context) (c context.Context, release func()) {
	c, cancel := context.WithCancel(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-w.stopping:
			cancel()
		case <-c.Done():
		}
	}()
	return c, func() { cancel(); <-watched }
}

// Refresh asks all masters at once for what the next heartbeat would bring,
// such as an under-store that was bound a moment ago. It returns nil if a
// majority of them answered.
func (w *Worker) Refresh(ctx context.Context) error {
	return w.refresh(ctx, func() bool { return false })
}

// refresh is report.Masters.Refresh that ends when the worker stops.
func (w *Worker) refresh(ctx context.Context, found func() bool) error {
	running, release := w.untilStop(ctx)
	defer release()
	err := w.masters.Refresh(running, found)
	if err != nil && running.Err() != nil && ctx.Err() == nil {
		return fetch.ErrStopping
	}
	return err
}

// capacities are sums over the cache directories, in bytes.
type capacities struct{ sum, least, most int64 }

func (w *Worker) capacity() capacities {
	var c capacities
	for i, d := range w.tier.Status() {
		if i == 0 {
			c.least = d.Capacity
		}
		c.sum += d.Capacity
		c.least, c.most = min(c.least, d.Capacity), max(c.most, d.Capacity)
	}
	return c
}

// LoadMounts returns the mount table that the last run of a worker left in its data
// directory; an empty one if there was none.
func LoadMounts(dataDir string) (*api.Mounts, error) { return mounttable.Load(dataDir) }
