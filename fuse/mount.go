package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/optrace"
	"millrace/internal/errs"
	"millrace/internal/mountinfo"
	"millrace/internal/nspath"
	"millrace/internal/tracing"
)

// maxRequest bounds one read of the kernel, in bytes. Linux has twice as much
// at most, but that does not fit into a pipe with its header, and is copied for
// half as much CPU time again than two halves are spliced for; reads through
// the client cost the same either way.
const maxRequest = 512 << 10

// maxWrite bounds one write of the kernel, in bytes.
const maxWrite = 1 << 20

// Mount is one mount of a path of the namespace on a directory of this host.
type Mount struct {
	cfg    Config
	point  string
	root   string
	look   look
	client Client
	log    *slog.Logger
	reg    prometheus.Registerer
	tracer *tracing.Tracer

	device    string // of the kernel's FUSE
	spliced   span
	backer    func(*gofuse.Server) backer
	ready     chan struct{}
	readyOnce sync.Once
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
		log: log, reg: reg, device: "/dev/fuse", spliced: spliceWorth, backer: backerOf, ready: make(chan struct{}),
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
// No mount is left when Run returns.
func (m *Mount) Run(ctx context.Context) error {
	if err := m.run(ctx); err != nil {
		return errs.Wrap(err, "mount", m.point)
	}
	return nil
}

func (m *Mount) run(ctx context.Context) error {
	point, err := m.prepare(ctx)
	if err != nil {
		return err
	}
	root, err := m.client.Stat(ctx, m.root, client.StatOptions{})
	switch {
	case err != nil:
		return err
	case !root.Dir:
		return errs.E(errs.NotDir, "stat", m.root, nil)
	}
	showsWritable := sync.OnceValues(func() (bool, error) { return m.showsWritable(ctx, root) })
	changer, err := m.changer(showsWritable)
	if err != nil {
		return err
	}
	locks := m.forwardedLocks(changer != nil, showsWritable)
	m.look.acls = m.hasACLs(root, changer != nil, showsWritable)

	// Requests live as long as the mount, which is a little longer than ctx.
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	req := newRequests(serving)
	counts := newMetrics()
	fs := newFsys(&m.cfg, m.look, root, m.client, req, counts, m.log)
	fs.spliced, fs.backer = m.spliced, m.backer
	answers, pathOf := m.layers(fs, changer, root), fs.table.pathOf
	if fs.trees != nil {
		pathOf = fs.trees.pathOf
	}
	if m.look.acls {
		answers = &aclFS{answers, fs}
	}
	if locks != 0 {
		answers = &lockFS{answers, fs}
	}
	counts.watch(fs)
	observed := optrace.New(answers, pathOf, &req.spans, m.tracer)
	counts.all = append(counts.all, observed.Collectors()...)
	defer observed.Serve(serving, m.log)()
	unregister, err := counts.register(m.reg)
	if err != nil {
		return err
	}
	defer unregister()

	defer makeReadersRoom()()
	server, err := m.mount(ctx, observed, point, changer != nil, locks)
	if err != nil {
		return err
	}
	defer fs.dentries.follow(serving, m.client)()
	if c, ok := m.client.(aheadReader); ok {
		defer c.ReadAhead(fs.entries.Listing)()
	}
	req.workers.Go(req.run)
	req.workers.Go(func() { fs.pass.run(serving) })
	if locks != 0 {
		req.background(fs.locks.Run)
	}
	if fs.unopened != nil {
		req.workers.Go(func() { fs.runUnopened(serving) })
	}
	if fs.trees != nil {
		req.background(fs.trees.run)
		req.background(fs.trees.cutOff)
		req.background(fs.trees.answers.run)
	}
	served := make(chan struct{})
	go func() {
		defer close(served)
		server.Serve()
	}()
	if err := server.WaitMount(); err != nil {
		m.log.LogAttrs(ctx, slog.LevelDebug, "wait for the mount", slog.Any("error", err))
	}
	entry := m.mounted(point)
	m.tune(ctx, entry)
	m.readyOnce.Do(func() { close(m.ready) })
	m.log.LogAttrs(ctx, slog.LevelInfo, "mounted", slog.String("path", m.root), slog.String("mount_point", point),
		slog.Bool("writable", changer != nil))

	select {
	case <-served:
	case <-ctx.Done():
		if err := m.unmount(context.WithoutCancel(ctx), point, entry, stop, served); err != nil {
			return err
		}
	}
	stop()
	<-served
	answers.end()
	req.workers.Wait()
	m.log.LogAttrs(ctx, slog.LevelInfo, "unmounted", slog.String("mount_point", point))
	return nil
}

// layers puts in front of fs what changes under-stores, unless changer is nil, and what serves trees.
func (m *Mount) layers(fs *fsys, changer Changer, root *client.Entry) fileSystem {
	var paths fileSystem = fs
	var w *writable
	if changer != nil {
		w = newWritable(fs, changer)
		paths = w
	}
	c, ok := m.client.(treeClient)
	if !ok || m.cfg.NoOpen {
		return paths
	}
	if fs.trees = newTreeFS(paths, fs, c.Trees(), root); w == nil {
		return fs.trees
	}
	return &backFS{fs.trees, w, fs.trees}
}

// fileSystem answers the kernel: fsys, and in front of it writable, treeFS, backFS, aclFS and lockFS.
type fileSystem interface {
	gofuse.RawFileSystem
	joinLocks(o *openFile) (*locktable.File, error)
	moveToNewest(o *openFile, flock bool) gofuse.Status
	setACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status
	end()
}

// changer returns what the mount writes with; nil if it is to be read-only.
func (m *Mount) changer(showsWritable func() (bool, error)) (Changer, error) {
	c, ok := m.client.(Changer)
	switch {
	case !ok || m.cfg.Write == WriteOff || m.cfg.NoOpen:
		return nil, nil
	case m.cfg.Write == WriteOn:
		return c, nil
	}
	if writable, err := showsWritable(); !writable {
		return nil, err
	}
	return c, nil
}

// showsWritable reports whether the mount has an under-store that can be written.
func (m *Mount) showsWritable(ctx context.Context, root *client.Entry) (bool, error) {
	c, ok := m.client.(Changer)
	if !ok || root.Writable {
		return ok, nil
	}
	stores, err := c.ListUFS(ctx)
	return slices.ContainsFunc(stores, func(s client.UFSMount) bool {
		return (s.Options["write"] == "through" || s.Options["write"] == "back") && (nspath.Within(s.Path, m.root) || nspath.Within(m.root, s.Path))
	}), err
}

// hasACLs reports whether the kernel is to enforce them. It then asks for that of each file, so a mount
// of read-only buckets goes without.
func (m *Mount) hasACLs(root *client.Entry, writes bool, showsWritable func() (bool, error)) bool {
	switch _, ok := m.client.(Changer); {
	case !ok || m.cfg.NoACL || m.look.fileModeSet || m.look.dirModeSet:
		return false
	case writes || root.Inode() != nil:
		return true
	default:
		writable, err := showsWritable()
		return writable || err != nil
	}
}

// forwardedLocks returns the kinds of locks that the kernel is to ask the mount for, as capabilities.
// It keeps the others itself, by node. That does for files that nobody writes, and within one mount
// for fcntl(2): an exclusive lock of that kind needs a descriptor that writes, and those share a node.
func (m *Mount) forwardedLocks(writes bool, showsWritable func() (bool, error)) uint64 {
	shared := lockerOf(&m.cfg, m.client) != nil
	if _, ok := m.client.(Changer); shared && !writes && ok {
		if shared = false; m.cfg.Write == WriteOff {
			writable, err := showsWritable()
			shared = writable || err != nil
		}
	}
	switch {
	case shared:
		return gofuse.CAP_FLOCK_LOCKS | gofuse.CAP_POSIX_LOCKS
	case writes:
		return gofuse.CAP_FLOCK_LOCKS
	default:
		return 0
	}
}

// prepare makes sure that the mount point can be mounted on, and returns its
// absolute path without symbolic links.
func (m *Mount) prepare(ctx context.Context) (string, error) {
	point, err := canonical(m.point)
	if err != nil {
		return "", err
	}
	cleared, err := clearDead(ctx, point)
	if err != nil {
		return "", err
	}
	if cleared > 0 {
		m.log.LogAttrs(ctx, slog.LevelWarn, "cleared the dead mount of an earlier run", slog.String("mount_point", point))
	}
	info, err := os.Lstat(point)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return "", errs.E(errs.NotFound, "", "", errors.New("the mount point does not exist")).WithHint("mkdir " + point)
	case errors.Is(err, unix.ENOTCONN):
		return "", errs.E(errs.Busy, "", "", errors.New("a dead mount of another file system is here")).WithHint("umount -l " + point)
	case err != nil:
		return "", err
	case !info.IsDir():
		return "", errs.E(errs.NotDir, "", "", errors.New("the mount point is not a directory")).WithHint("choose an empty directory")
	case m.cfg.NonEmpty:
		return point, nil
	}
	names, err := os.ReadDir(point)
	switch {
	case err != nil:
		return "", err
	case len(names) > 0:
		return "", errs.E(errs.NotEmpty, "", "", fmt.Errorf("the mount point holds %s, which the mount would hide", names[0].Name())).
			WithHint("choose an empty directory, or -o nonempty (--mount-opt nonempty of millrace up)")
	}
	return point, nil
}

func (m *Mount) mount(ctx context.Context, fs gofuse.RawFileSystem, point string, writes bool, locks uint64) (*gofuse.Server, error) {
	if err := checkDevice(m.device); err != nil {
		return nil, err
	}
	root := os.Geteuid() == 0
	options := &gofuse.MountOptions{
		AllowOther:           m.cfg.AllowOther,
		Options:              []string{"default_permissions"},
		Name:                 fsSubtype,
		FsName:               sourceOf(m.cfg.Masters, m.root),
		MaxBackground:        m.cfg.MaxBackground,
		MaxWrite:             maxRequest,
		MaxReadAhead:         int(m.cfg.ReadAhead),
		IgnoreSecurityLabels: !m.look.acls,
		// Without the second, NFS could export the mount, until the kernel forgets
		// the first name: what it keeps of a file is a node ID.
		ExtraCapabilities: gofuse.CAP_DIRECT_IO_ALLOW_MMAP | gofuse.CAP_NO_EXPORT_SUPPORT | locks,
		DirectMountStrict: root,
		DirectMountFlags:  unix.MS_NOSUID | unix.MS_NODEV,
		Logger:            slog.NewLogLogger(m.log.Handler(), slog.LevelWarn),
	}
	if m.look.acls {
		options.ExtraCapabilities |= gofuse.CAP_POSIX_ACL | gofuse.CAP_DONT_MASK | gofuse.CAP_SETXATTR_EXT
	}
	switch {
	case writes:
		options.MaxWrite = maxWrite
		options.Options = append(options.Options, "max_read="+strconv.Itoa(maxRequest))
		options.ExtraCapabilities |= gofuse.CAP_ATOMIC_O_TRUNC // or O_TRUNC would look like truncate(2), which commits
	case root:
		options.DirectMountFlags |= unix.MS_RDONLY
	default:
		options.Options = append(options.Options, "ro")
	}
	if m.cfg.NoExec {
		options.DirectMountFlags |= unix.MS_NOEXEC
	}
	if !root {
		if m.cfg.NoExec {
			options.Options = append(options.Options, "noexec")
		}
		if !haveFusermount() {
			return nil, errs.E(errs.Permission, "", "", errors.New("mounting needs root or fusermount3")).
				WithHint("run as root, or install the package fuse3")
		}
	}
	server, err := gofuse.NewServer(fs, point, options)
	if err == nil {
		return server, nil
	}
	if e := m.mounted(point); isOurs(e) { // it failed behind the mount itself
		err = errors.Join(err, detach(context.WithoutCancel(ctx), point))
	}
	switch {
	case errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES):
		return nil, errs.E(errs.Permission, "", "", err).
			WithHint("mounting needs CAP_SYS_ADMIN; in a container: --cap-add SYS_ADMIN --device /dev/fuse")
	default:
		return nil, err
	}
}

// checkDevice says what to do when this host offers no FUSE.
func checkDevice(device string) error {
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return deviceRefused(device, err)
	}
	return f.Close()
}

func deviceRefused(device string, err error) error {
	if pe, ok := errors.AsType[*os.PathError](err); ok {
		err = pe.Err // the path is named already
	}
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ENODEV), errors.Is(err, unix.ENXIO):
		return errs.E(errs.Unsupported, "open", device, err).
			WithHint("load the kernel module (modprobe fuse); in a container: --device /dev/fuse --cap-add SYS_ADMIN")
	case errors.Is(err, os.ErrPermission):
		return errs.E(errs.Permission, "open", device, err).
			WithHint("run as root, or allow the device to this user; in a container: --device /dev/fuse --cap-add SYS_ADMIN")
	default:
		return errs.Wrap(err, "open", device)
	}
}

func haveFusermount() bool {
	for _, name := range []string{"fusermount3", "fusermount"} {
		if _, err := exec.LookPath(name); err == nil {
			return true
		}
	}
	return false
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
