package cacheworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"millrace/api"
	"millrace/cacheworker/internal/native"
	"millrace/durable/replica"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/security"
	"millrace/internal/vfs"
	"millrace/ufs"
)

// How native under-stores get to package native.

// segmentsFolder is the name of the default durable_dir, in the data directory.
const segmentsFolder = "segments"

func isNative(m *api.UFSMount) bool { return m.GetUri() == ufs.NativeURI }

func (w *Worker) durableDir() string {
	return cmp.Or(w.cfg.DurableDir, filepath.Join(w.deps.DataDir, segmentsFolder))
}

func (w *Worker) newNative() *native.Service {
	return native.New(native.Config{CallLeader: w.masters.CallLeader, Peers: w.deps.Security.To(security.Worker), Replicas: replica.Config{
		Worker: string(w.ID()), Domain: cmp.Or(w.cfg.FailureDomain, w.deps.BootID), Stall: w.cfg.UploadStall.Std(), Log: w.log,
		Store: segment.NewStore(vfs.OS(), filepath.Join(w.durableDir(), string(w.ID()))), CheckDisk: w.checkDurableDir,
		Bound: func() bool { return slices.ContainsFunc(w.mounts.Current().GetMounts(), isNative) },
	}})
}

func (w *Worker) nativeStore(mount uint64) ufs.Store { return w.native.Store(mount) }

// nearest returns dir or the first directory above it that exists, without symbolic links.
func nearest(dir string) string {
	dir, _ = filepath.Abs(dir) // it fails without a working directory, and then "." leads nowhere
	for {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil || dir == filepath.Dir(dir) {
			return resolved
		}
		dir = filepath.Dir(dir)
	}
}

// checkDurableDir refuses a place where files would not last, or cannot be made.
func (w *Worker) checkDurableDir() error {
	const op = "keep native files in"
	dir := nearest(w.durableDir())
	var why error
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) == nil && (disk.Type == unix.TMPFS_MAGIC || uint32(disk.Type) == unix.RAMFS_MAGIC) {
		why = errors.New("it is in memory")
	}
	for _, cache := range w.tier.Status() {
		if resolved, err := filepath.EvalSymlinks(cache.Dir); err == nil && nspath.Within(dir, nearest(resolved)) {
			why = fmt.Errorf("it is in the cache directory %s, which people delete", cache.Dir)
		}
	}
	if why != nil {
		return errs.E(errs.Unsupported, op, w.durableDir(), why).WithHint("set worker.durable_dir to a directory of its own on a disk")
	}
	own := nearest(filepath.Join(w.durableDir(), string(w.ID())))
	if err := unix.Faccessat(unix.AT_FDCWD, own, unix.W_OK, unix.AT_EACCESS); err != nil {
		return errs.E(errs.Unsupported, op, w.durableDir(), fmt.Errorf("%s cannot be written: %s", own, err.Error())).
			WithHint("check its owner and its disk, and under systemd the unit's ReadWritePaths")
	}
	return nil
}

func (g *principal) writeNative(ctx context.Context, m *api.UFSMount, in *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	rights, err := g.writeRights(ctx)
	if err != nil {
		return nil, err
	}
	return g.w.native.Do(ctx, native.Request{DraftRequest: in, Mount: m, Rights: *rights}, data)
}

// SegmentSpace implements api.WorkerServiceServer.
func (s rpc) SegmentSpace(context.Context, *api.SegmentSpaceRequest) (*api.SegmentSpaceReply, error) {
	var dir unix.Stat_t
	if err := cmp.Or(s.w.checkDurableDir(), unix.Stat(nearest(s.w.durableDir()), &dir)); err != nil {
		return nil, err
	}
	free, err := s.w.native.Node.Store.Free()
	return &api.SegmentSpaceReply{FreeBytes: free, Disk: fmt.Sprint(s.w.deps.BootID, " ", dir.Dev)}, err
}
