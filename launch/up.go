package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/tier"
	"millrace/ufs"
)

// Plan is which cluster Up is to run on this host.
type Plan struct {
	URI        string            // of the under-store bound at /
	UFSOptions map[string]string // none: those of the last start
	DataDir    string            // absolute
	MountPoint string            // absolute; empty: no mount
	// MountOptions are those that the settings hold as they were given, for the
	// command that mounts again.
	MountOptions string
	// Caches are the cache directories. None: one in DataDir, with a share of
	// what is free there.
	Caches []tier.Config
	// MemoryGiven says that somebody chose the size of the memory tier, which the
	// settings hold. Else it is a share of the memory.
	MemoryGiven bool

	// IdleExit ends all when no program has been connected to the gateway's local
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

// plan is a Plan and what was decided about it.
type plan struct {
	Plan

	memory memoryTier
	kept   binding // what of the sizes is kept for the next start
	layout layout  // empty: all roles in this process
}

// probeLimit bounds the first look at an under-store, retries included. It is
// less than the S3 client waits for one answer, so that it is the one to speak.
const probeLimit = 25 * time.Second

// probe looks whether an under-store answers, before anything is made for it, and
// whether anything lies there.
func probe(ctx context.Context, uri string, options map[string]string) (empty bool, err error) {
	store, err := UnderStores().Open(ctx, ufs.Config{URI: uri, Options: options})
	if err != nil {
		return false, err
	}
	if err := ufs.Ready(ctx, store); err != nil {
		return false, errors.Join(err, store.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	empty = true
	for _, err = range store.List(ctx, "", ufs.ListOptions{}) {
		empty = false
		break
	}
	if kind := errs.KindOf(err); kind != errs.Unknown {
		e := errs.E(kind, "look at under-store", uri, fmt.Errorf("%w: %w", kind, err))
		if kind == errs.Timeout {
			e = e.WithHint(fmt.Sprintf("nothing answered within %v: is the endpoint right, and can it be reached?", probeLimit))
		}
		err = e
	}
	return empty, errors.Join(err, store.Close())
}

// Up runs a cluster until ctx ends or a role does. It calls ready once, when reads
// work, and stops if that fails. What it decides it enters in the settings.
func Up(ctx context.Context, s *Settings, d Deps, wanted Plan, ready func(Running) error) error {
	p := &plan{Plan: wanted}
	s.Master.DataDir, s.Worker.DataDir = filepath.Join(p.DataDir, "master"), filepath.Join(p.DataDir, "worker")
	s.Gateway.DataDir = p.DataDir
	if err := p.instances(s); err != nil {
		return err
	}
	if err := s.NeedDirs(roleWorker); err != nil {
		return err
	}
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	known, err := readBinding(p.DataDir)
	if err != nil {
		return err
	}
	if err := p.fits(known); err != nil {
		return err
	}
	if err := p.sizes(&s.Worker, known); err != nil {
		return err
	}
	if err := p.outside(); err != nil {
		return err
	}
	if err := n.notFromItself(p.URI, p.effectiveOptions(known)); err != nil {
		return err
	}
	empty, err := probe(ctx, p.URI, p.effectiveOptions(known))
	if err != nil {
		return p.unreachable(known, err)
	}
	if empty {
		n.log.WarnContext(ctx, "nothing lies below the under-store's URI: is it the right one?", "uri", p.URI)
	}
	r := newRollback(p.DataDir)
	if err := n.lock(p.DataDir, "--data-dir"); err != nil {
		return errors.Join(n.fail(ctx, err), r.removeDirs())
	}
	r.record(p, &s.Worker)
	n.closers = append(n.closers, r.removeState)
	start := n.startUp
	if len(p.layout.Instances) > 0 {
		start = n.startMany
	}
	if err := start(ctx, p, r, ready); err != nil {
		return errors.Join(n.fail(ctx, err), r.removeDirs())
	}
	return errors.Join(n.finish(ctx), r.removeDirs())
}

func (n *node) startUp(ctx context.Context, p *plan, r *rollback, ready func(Running) error) error {
	n.beside = p.MountPoint != "" || n.settings.Gateway.Enabled
	if p.MountPoint != "" {
		if err := n.readyMountPoint(ctx, p, r); err != nil {
			return err
		}
	}
	ml, err := n.listenMaster(ctx)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(n.settings.Worker.DataDir, 0o700); err != nil {
		return errs.Wrap(err, "make data directory", n.settings.Worker.DataDir)
	}
	wl, err := n.listenWorker(ctx)
	if err != nil {
		return err
	}
	in := n.waysInto(p, []string{ml.grpc.Addr().String()})
	if err := n.listenWays(ctx, &in); err != nil {
		return err
	}
	if err := n.addresses.Write(p.DataDir); err != nil {
		return err
	}
	n.memory = p.memory
	m, err := n.startMaster(ctx, ml)
	if err != nil {
		return err
	}
	if err := n.waitReady(ctx, "master", m.Ready); err != nil {
		return err
	}
	w, err := n.startWorker(ctx, wl, in.masters)
	if err != nil {
		return err
	}
	if err := n.waitReady(ctx, "worker", w.Ready); err != nil {
		return err
	}
	if err := n.bind(ctx, p, in.masters, w.Refresh); err != nil {
		return err
	}
	return n.finishStart(ctx, r, &in, ml.http.Addr().String(), ready)
}

// waysIn are by what programs read that know nothing of Millrace: a mount, if it has
// a mount point, and a gateway, unless that is switched off.
type waysIn struct {
	mountSpec

	gateway  gatewayListeners
	idleExit time.Duration
}

func (n *node) waysInto(p *plan, masters []string) waysIn {
	return waysIn{
		mountSpec: mountSpec{point: p.MountPoint, root: "/", dataDir: p.DataDir, options: p.MountOptions, masters: masters},
		idleExit:  p.IdleExit,
	}
}

func (n *node) listenWays(ctx context.Context, in *waysIn) (err error) {
	if in.point != "" {
		in.http, err = n.listen(ctx, mountRole, "http", tcp("the mount's HTTP", n.settings.FUSE.HTTPListen, "--mount-http-port", "fuse.http_listen"))
	}
	if err == nil && n.settings.Gateway.Enabled {
		in.gateway, err = n.listenGateway(ctx, true)
	}
	return err
}

// finishStart starts the ways in, and says that reads work.
func (n *node) finishStart(ctx context.Context, r *rollback, in *waysIn, masterHTTP string, ready func(Running) error) error {
	if n.settings.Gateway.Enabled {
		limit, err := OpenFilesLimit()
		if err != nil {
			return err
		}
		gateway, err := n.startGateway(ctx, in.gateway, in.masters, filesOfGateway(limit, true, in.point != ""))
		if err != nil {
			return err
		}
		if in.idleExit > 0 {
			n.endIdle(ctx, gateway, in.idleExit)
		}
	}
	if in.point != "" {
		if err := n.startMount(ctx, in.mountSpec); err != nil {
			return err
		}
	}
	r.commit()
	n.made = nil
	masterHTTP = told(masterHTTP, hostAddress(ctx, nil).String())
	if n.settings.Master.Console.Enabled {
		n.log.InfoContext(ctx, "open the console in a browser", "url", n.settings.ConsoleURL(masterHTTP))
	}
	err := ready(Running{MasterHTTP: masterHTTP})
	n.tell(ctx, daemon.Ready)
	return errors.Join(err, n.tellStarter())
}

// readyMountPoint makes the mount point if it is missing, and finds out now
// what would fail only when everything else runs.
func (n *node) readyMountPoint(ctx context.Context, p *plan, r *rollback) error {
	if err := p.apart(); err != nil {
		return err
	}
	remove, err := makeMountPoint(p.MountPoint)
	if err != nil {
		return err
	}
	r.mountPoint = remove
	m, err := fuse.New(n.settings.FUSE.Config, p.MountPoint, "/", nil, n.log, nil)
	if err != nil {
		return err
	}
	return m.Check(ctx)
}

// sizes decides how large the cache is where nobody said it: as at the first
// start, if there was one.
func (p *plan) sizes(w *Worker, known *binding) (err error) {
	if known != nil {
		p.kept = *known
	}
	if len(p.Caches) == 0 {
		t, err := defaultCache(filepath.Join(p.DataDir, "cache"), p.kept.Cache)
		if err != nil {
			return err
		}
		p.Caches, p.kept.Cache = []tier.Config{t}, t.Capacity
	}
	w.Tiers = p.Caches
	if !p.MemoryGiven && !slices.ContainsFunc(p.Caches, inMemory) {
		if w.Memory, err = p.defaultMemory(w.MemoryDir); err != nil {
			return err
		}
		p.kept.Memory = w.Memory
	}
	p.memory, err = w.memory(p.MemoryGiven, w.DataDir)
	return err
}
