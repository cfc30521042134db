package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/dispatch"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/optrace"
	"millrace/internal/errs"
	"millrace/internal/mountinfo"
	"millrace/internal/tracing"
)

// Mount is one mount of a path of the namespace on a directory of this host.
type Mount struct {
	cfg    Config
	point  string
	root   string
	look   fileattr.Look
	client Client
	log    *slog.Logger
	reg    prometheus.Registerer
	tracer *tracing.Tracer

	device    string        // of the kernel's FUSE
	spliced   openfile.Span // zero for the default
	backer    func(*gofuse.Server) kernel.Server
	ready     chan struct{}
	readyOnce sync.Once

	dataDir     string // see Advertise
	survival    survival
	inheritance *inheritance // nil for a new mount
	running     *running     // set when it is ready
}

// New prepares a mount of the namespace path root at mountPoint; nothing
// happens before Run. log is required, reg may be nil.
func New(cfg Config, mountPoint, root string, c Client, log *slog.Logger, reg prometheus.Registerer) (*Mount, error) {
	if err := cfg.Validate(); err != nil {
		return nil, errs.E(errs.Invalid, "mount", mountPoint, err)
	}
	if root == "" || root[0] != '/' || path.Clean(root) != root {
		return nil, errs.E(errs.Invalid, "mount", mountPoint, fmt.Errorf("namespace path %q is not absolute and clean", root))
	}
	l, err := cfg.look()
	if err != nil {
		return nil, errs.E(errs.Invalid, "mount", mountPoint, err)
	}
	return &Mount{
		cfg: cfg, point: mountPoint, root: root, look: l, client: c,
		log: log, reg: reg, device: "/dev/fuse", backer: backerOf, ready: make(chan struct{}),
	}, nil
}

// Ready is closed when the mount answers.
func (m *Mount) Ready() <-chan struct{} { return m.ready }

// Check clears a dead mount point and says whether Run could mount on this
// host and here, so that a program which does much before it mounts can fail
// before it does.
func (m *Mount) Check(ctx context.Context) error {
	_, err := m.prepare(ctx)
	if err == nil {
		err = checkDevice(m.device)
	}
	return errs.Wrap(err, "mount", m.point)
}

// Run clears a dead mount point, mounts, and serves until ctx ends or
// somebody unmounts, which is no error. When ctx ends, programs that hold
// files open get Config.UnmountTimeout to close them; then they are cut off.
// No mount is left when Run returns, except after Suspend.
func (m *Mount) Run(ctx context.Context) error {
	if err := m.run(ctx); err != nil {
		return errs.Wrap(err, "mount", m.point)
	}
	return nil
}

func (m *Mount) run(ctx context.Context) error {
	// Requests live as long as the mount, which is a little longer than ctx.
	serving, stop := context.WithCancel(m.withOutages(context.WithoutCancel(ctx)))
	defer stop()
	if err := m.survival.begin(); err != nil {
		return err
	}
	defer m.survival.end()
	build, connect := m.build, m.mount
	if i := m.inheritance; i != nil {
		build, connect, m.inheritance = i.restore, i.attach, nil
	}
	fs, err := build(ctx, serving)
	if err != nil {
		return err
	}
	observed := optrace.New(dispatch.New(fs.State, fs.kinds), fs.kinds.PathOf, &fs.Req.Spans, m.tracer)
	defer observed.Serve(serving, m.log)()
	unregister, err := register(m.reg, slices.Concat(fs.Files.Collectors(), fs.gauges(), observed.Collectors()))
	if err != nil {
		return err
	}
	defer unregister()

	defer addProcs(moreReaders)()
	raw, serve := m.admit(advertising{observed, m.dataDir}, fs, stop)
	server, err := connect(ctx, raw, fs)
	if err != nil {
		return err
	}
	defer addProcs(besideReaders)()
	kernel.Prefault(server)
	fs.start(kernel.Conn{Server: m.backer(server), Capabilities: server.KernelSettings().Flags64()}, m.cfg.Passthrough != PassthroughOff && !m.cfg.NoOpen)
	if c, ok := m.client.(Noticer); ok {
		defer fs.paths.FollowInvalidations(c.OnNotice)()
	}
	if c, ok := m.client.(aheadReader); ok {
		defer c.ReadAhead(fs.Entries.Listing)()
	}
	r := &running{fs: fs, server: server, stop: stop, served: make(chan struct{})}
	go func() {
		defer close(r.served)
		serve(server)
	}()
	if err := server.WaitMount(); err != nil {
		m.log.LogAttrs(ctx, slog.LevelDebug, "wait for the mount", slog.Any("error", err))
	}
	return m.awaitEnd(ctx, r)
}

// running is a mount that is served.
type running struct {
	fs     *fileSystem
	server *gofuse.Server
	stop   context.CancelFunc // ends the requests
	served chan struct{}      // closed when the server has ended

	ending    sync.Mutex // held by Suspend, and for good by the end
	suspended bool
	lost      error // why Suspend has ended it
}

func (m *Mount) build(ctx, life context.Context) (*fileSystem, error) {
	t, err := m.decide(ctx)
	if err != nil {
		return nil, err
	}
	return m.assemble(life, t), nil
}

// awaitEnd says that the mount is ready, and returns when it is over.
func (m *Mount) awaitEnd(ctx context.Context, r *running) error {
	point := r.fs.terms.Point
	entry := m.mounted(point)
	m.tune(ctx, entry)
	if m.running = r; r.fs.inherited {
		r.fs.paths.Revalidate()
	} else if err := m.survival.deposit(&r.fs.terms, r.server); err != nil {
		m.log.WarnContext(ctx, "this mount will not survive a crash of its process", "error", err)
	}
	m.readyOnce.Do(func() { close(m.ready) })
	m.log.LogAttrs(ctx, slog.LevelInfo, "mounted", slog.String("path", m.root), slog.String("mount_point", point), slog.Bool("writable", r.fs.Look.Writes))
	select {
	case <-r.served:
	case <-ctx.Done():
	}
	if r.ending.Lock(); r.suspended {
		<-ctx.Done()
		r.stop()
		r.fs.leave()
		return nil
	}
	select {
	case <-r.served:
	default:
		if !isOurs(entry) { // it has come from another mount namespace
			entry = m.mounted(point)
		}
		if err := m.unmount(context.WithoutCancel(ctx), point, entry, r.stop, r.served); err != nil {
			return err
		}
	}
	r.stop()
	<-r.served
	r.fs.end(ctx)
	m.log.LogAttrs(ctx, slog.LevelInfo, "unmounted", slog.String("mount_point", point))
	return r.lost
}

// mounted returns the mount's line of the mount table, zero if it is gone.
func (m *Mount) mounted(point string) mountinfo.Entry {
	all, err := mountinfo.Read()
	if err != nil {
		return mountinfo.Entry{}
	}
	e, _ := all.At(point)
	return e
}

// tune raises the kernel's read-ahead, which it bounds to 128 KiB for FUSE
// however much the mount asks for, unless root says otherwise afterwards.
func (m *Mount) tune(ctx context.Context, e mountinfo.Entry) {
	if !isOurs(e) {
		return
	}
	name := filepath.Join("/sys/class/bdi", fmt.Sprintf("%d:%d", e.Major, e.Minor), "read_ahead_kb")
	kb := strconv.FormatInt(int64(m.cfg.ReadAhead)>>10, 10)
	if err := os.WriteFile(name, []byte(kb), 0o600); err != nil {
		m.log.LogAttrs(ctx, slog.LevelDebug, "read-ahead stays at the kernel's default", slog.Any("error", err))
	}
}

// unmount ends the mount whatever holds it, and the connection with it. An
// error says that the connection goes on, since this process has not the
// right to abort it: its end is then that of the process.
func (m *Mount) unmount(ctx context.Context, point string, e mountinfo.Entry, stop context.CancelFunc, served <-chan struct{}) error {
	patient, cancel := context.WithTimeout(ctx, m.cfg.UnmountTimeout.Std())
	defer cancel()
	err := unmountWhenIdle(patient, point)
	gone := err == nil || errors.Is(err, unix.EINVAL) // EINVAL: somebody else was faster
	if gone {
		// A copy of the mount in another mount namespace, such as that of a
		// container that was started meanwhile, keeps the connection.
		if err = m.await(ctx, served); err == nil {
			return nil
		}
	}
	m.log.LogAttrs(ctx, slog.LevelWarn, "programs still use the mount; they are cut off",
		slog.String("mount_point", point), slog.Any("error", err))
	stop()
	if err := abort(e); err != nil {
		m.log.LogAttrs(ctx, slog.LevelDebug, "abort the connection", slog.Any("error", err))
	}
	// MNT_FORCE aborts the connection, MNT_DETACH takes it out of sight.
	if !gone && unix.Unmount(point, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) != nil {
		if err := detach(ctx, point); err != nil && !errors.Is(err, unix.EINVAL) {
			return err
		}
	}
	return m.await(ctx, served)
}

// await waits for the end of a connection whose mount is gone.
func (m *Mount) await(ctx context.Context, served <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.UnmountTimeout.Std()+time.Second)
	defer cancel()
	select {
	case <-served:
		return nil
	case <-ctx.Done():
		return errs.E(errs.Busy, "", "", errors.New("unmounted, but programs keep files open, or another mount namespace has a copy of the mount; they are cut off when this process ends"))
	}
}

func backerOf(s *gofuse.Server) kernel.Server { return s }
