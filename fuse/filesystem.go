package fuse

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/dispatch"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/inflight"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/pathfs"
	"millrace/fuse/internal/shared"
	"millrace/fuse/internal/treefs"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

// unlockAtEnd bounds the freeing of locks when the mount ends.
const unlockAtEnd = time.Second

// fileSystem is the parts of a running mount.
type fileSystem struct {
	*shared.State
	paths     *pathfs.FS
	trees     *treefs.FS // nil if trees are served by their paths
	kinds     dispatch.Kinds
	terms     terms
	inherited bool            // from another process
	crash     *inflight.Crash // of that; may be nil
	locker    *client.Locker  // may be nil
}

// terms are what a mount has settled with the kernel at its start, and keeps in all its processes.
type terms struct {
	Point string // without symbolic links
	Root  *client.Entry
	Look  fileattr.Look
	// Forwarded are the kinds of locks that the kernel asks the mount for, as capabilities.
	Forwarded                  uint64
	Locks                      string
	NoOpen, AllowOther, NoExec bool

	Init         gofuse.InitIn
	Capabilities uint64 // that were asked for, beyond go-fuse's own
	MaxWrite     int

	Crashes uint64 // so far
}

// decide finds out what a new mount can do.
func (m *Mount) decide(ctx context.Context) (t terms, err error) {
	t = terms{Look: m.look, Locks: m.cfg.Locks, NoOpen: m.cfg.NoOpen, AllowOther: m.cfg.AllowOther, NoExec: m.cfg.NoExec}
	if t.Point, err = m.prepare(ctx); err != nil {
		return t, err
	}
	if t.Root, err = m.client.Stat(ctx, m.root, client.StatOptions{}); err != nil {
		return t, err
	} else if !t.Root.Dir {
		return t, errs.E(errs.NotDir, "stat", m.root, nil)
	}
	showsWritable := sync.OnceValues(func() (bool, error) { return m.shows(ctx, t.Root.Writable, isWritable) })
	if t.Look.Writes, err = m.writes(showsWritable); err != nil {
		return t, err
	}
	t.Look.ACLs = m.hasACLs(ctx, t.Root, t.Look.Writes, showsWritable)
	t.Forwarded = m.forwardedLocks(t.Look.Writes, showsWritable)
	return t, nil
}

// assemble makes the parts of a mount. They live as long as life.
func (m *Mount) assemble(life context.Context, t terms) *fileSystem {
	var changer Changer
	if t.Look.Writes {
		changer, _ = m.client.(Changer)
	}
	root, locks := t.Root, lockerOf(&m.cfg, m.client)
	o := shared.Options{
		Look: t.Look, EntryCache: int64(m.cfg.EntryCache), ListedNodes: m.cfg.ListedNodes,
		ListXattrs: m.cfg.ListXattrs, NoOpen: m.cfg.NoOpen, Ledger: m.survival.ledger,
	}
	fs := &fileSystem{State: shared.New(life, o, m.client, m.openEntry, locks, m.log), terms: t}
	fs.locker, _ = locks.(*client.Locker)
	if c, ok := m.client.(sdk); ok && o.Ledger != nil {
		c.RecordTo(o.Ledger, fs.locker)
	}
	fs.Files.Spliced = cmp.Or(m.spliced, fs.Files.Spliced)
	if c, ok := m.client.(treeClient); ok && !m.cfg.NoOpen {
		fs.trees = treefs.New(fs.State, c.Trees(), root)
		fs.kinds.Trees = fs.trees
	}
	fs.paths = pathfs.New(fs.State, root, changer, fs.trees)
	fs.kinds.Paths = fs.paths
	if fs.paths.Through != nil {
		fs.kinds.Through = fs.paths.Through
	}
	if fs.paths.Back != nil {
		fs.kinds.Back = fs.paths.Back
	}
	return fs
}

// start comes before the first request, and begins the work in the background.
func (fs *fileSystem) start(conn kernel.Conn, passthrough bool) {
	fs.Kernel = conn
	if passthrough {
		fs.Files.Passthrough.Begin()
	}
	if fs.Look.Writes {
		checkKernel(fs.Log, conn.Capabilities)
	}
	fs.Req.Workers.Go(fs.Req.Run)
	if fs.terms.Forwarded != 0 {
		fs.Req.Background(func(ctx context.Context) { fs.Locks.Run(ctx, fs.Req.Gate.Do) })
	}
	fs.paths.Start()
	if fs.trees != nil {
		if fs.crash != nil {
			fs.trees.DropLivePages()
		}
		fs.trees.Start()
	}
}

// end follows the last request. It lets go of what programs left open, and waits for the background.
func (fs *fileSystem) end(ctx context.Context) {
	if fs.trees != nil {
		fs.trees.End()
	}
	fs.paths.End()
	fs.Dirs.Close()
	fs.Files.Close()
	if fs.terms.Forwarded != 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlockAtEnd)
		defer cancel()
		fs.Locks.Close(ctx)
	}
	fs.Req.Workers.Wait()
}

// leave is end for a mount that was handed over.
func (fs *fileSystem) leave() {
	if fs.trees != nil {
		fs.trees.Leave()
	}
	fs.Req.Workers.Wait()
}

// checkKernel says what a kernel with those capabilities lacks for writing.
func checkKernel(log *slog.Logger, capabilities uint64) {
	if capabilities&gofuse.CAP_DIRECT_IO_ALLOW_MMAP == 0 {
		log.Warn("this kernel cannot share mappings of files that are open for writing: mmap with MAP_SHARED is ENODEV, "+
			"and SQLite does not work in WAL mode", slog.String("hint", "use Linux 6.6 or newer"))
	}
}

// writes reports false if the mount is to be read-only.
func (m *Mount) writes(showsWritable func() (bool, error)) (bool, error) {
	switch _, ok := m.client.(Changer); {
	case !ok || m.cfg.Write == WriteOff || m.cfg.NoOpen:
		return false, nil
	case m.cfg.Write == WriteOn:
		return true, nil
	default:
		return showsWritable()
	}
}

func isWritable(s client.UFSMount) bool {
	return s.Options["write"] == "through" || s.Options["write"] == "back"
}

// shows reports whether the mount has an under-store of some kind. atRoot says that its root is known to be in one.
func (m *Mount) shows(ctx context.Context, atRoot bool, kind func(client.UFSMount) bool) (bool, error) {
	c, ok := m.client.(Changer)
	if !ok || atRoot {
		return ok, nil
	}
	stores, err := c.ListUFS(ctx)
	return slices.ContainsFunc(stores, func(s client.UFSMount) bool {
		return kind(s) && (nspath.Within(s.Path, m.root) || nspath.Within(m.root, s.Path))
	}), err
}

// hasACLs reports whether the kernel is to enforce them. It then asks for that of each file, so a mount
// goes without if it has only read-only buckets, or read-only under-stores for one user.
func (m *Mount) hasACLs(ctx context.Context, root *client.Entry, writes bool, showsWritable func() (bool, error)) bool {
	switch _, ok := m.client.(Changer); {
	case !ok || m.cfg.NoACL || m.look.FileModeSet || m.look.DirModeSet:
		return false
	case writes || root.Inode() != nil:
		return true
	case m.cfg.AllowOther:
		found, err := m.shows(ctx, root.Attr.IsKept(), func(s client.UFSMount) bool { return isWritable(s) || ufskind.Of(s.URI).FileSystem })
		return found || err != nil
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
