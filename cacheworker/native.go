package cacheworker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cacheworker/internal/native"
	"millrace/cacheworker/internal/upload"
	"millrace/cacheworker/writes"
	"millrace/durable/diskset"
	"millrace/durable/replica"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/internal/vfs"
	"millrace/ufs"
)

// How trees, of native under-stores and of those with write-back, get to packages native and upload.

func isNative(m *api.UFSMount) bool { return m.GetUri() == ufs.NativeURI }

func hasTree(m *api.UFSMount) bool { return isNative(m) || m.GetWriteBack() }

func (w *Worker) keepsFiles() bool {
	return slices.ContainsFunc(w.mounts.Current().GetMounts(), hasTree)
}

func (w *Worker) cacheDirs() (dirs []string) {
	for _, d := range w.tier.Status() {
		dirs = append(dirs, d.Dir)
	}
	return dirs
}

func (w *Worker) newNative() *native.Service {
	var disks []diskset.Disk
	for _, d := range w.durable {
		disks = append(disks, diskset.Disk{Health: d, FS: vfs.OS(), Dir: d.Folder()})
	}
	return native.New(native.Config{CallLeader: w.masters.CallLeader, Peers: w.deps.Security.ForBulk(), Replicas: replica.Config{
		Worker: string(w.ID()), Domain: cmp.Or(w.cfg.FailureDomain, w.deps.BootID), Stall: w.cfg.UploadStall.Std(), Log: w.log,
		Disks: diskset.New(disks...), Bound: w.keepsFiles,
	}, UnderStore: w.mounts.Store, ReadCached: w.readCached, Sender: w.sender, Meter: w.writes})
}

func (w *Worker) readCached(ctx context.Context, o *api.StoredObject, p []byte, off int64) int64 {
	return w.source.ReadCached(ctx, o, p, off) // which is made later
}

func (w *Worker) nativeStore(mount uint64) ufs.Store { return w.native.Store(mount) }

// uploadTarget is upload.Config.Open.
func (w *Worker) uploadTarget(ctx context.Context, volume uint64) (upload.Target, func(), error) {
	if !w.switched(ctx, volume, true) {
		return upload.Target{}, nil, errs.Errorf(errs.Unavailable, "the worker knows no under-store %d with write-back", volume)
	}
	store, release, err := w.mounts.Store(ctx, volume)
	return upload.Target{Store: store, Links: ufskind.Of(w.mounts.Spec(volume).GetUri()).Links}, release, err
}

// goesToTree reports whether a request is for package native. A draft stays where it has begun,
// also if its under-store is switched between write=through and write=back.
func (w *Worker) goesToTree(ctx context.Context, m *api.UFSMount, in *api.DraftRequest) bool {
	switch {
	case m == nil || in.GetRecoveryId() != "":
		return false
	case isNative(m):
		return true
	case w.writes.Has(in.GetId()):
		return false
	case in.GetInode() != 0 || w.native.Has(in.GetId()) || in.GetRef().GetAttempt() > 0 && m.GetWriteBack():
		return true
	case in.GetThrough():
		return false
	case m.GetWriteBack() && m.GetOptions()[ufs.OptionWrite] != ufs.WriteBack && in.GetNumber() == 1:
		return w.keepTree(ctx, m.GetId())
	default: // the writer may know of a switch before this worker does
		return m.GetWriteBack() || in.GetNumber() <= 1 && ufs.IsTreeTag(string(in.GetTag())) && w.switched(ctx, m.GetId(), true)
	}
}

// keepTree asks the leader not to remove a tree that is being emptied, since a draft begins in it.
// It reports whether the tree is still there.
func (w *Worker) keepTree(ctx context.Context, mount uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = w.native.Node.Renew(ctx, mount) // without a leader nobody removes it
	return !w.switched(ctx, mount, false)
}

// switched reports whether a mount has write-back, or has none, by now.
func (w *Worker) switched(ctx context.Context, mount uint64, writeBack bool) bool {
	is := func() bool { return w.mounts.Spec(mount).GetWriteBack() == writeBack }
	if !is() {
		_ = w.refresh(ctx, is) // without an answer the table stands
	}
	return is()
}

// writeToTree writes a file through after all if it has come whole with its commit, and the tree
// has just been removed.
func (w *Worker) writeToTree(ctx context.Context, rights access.Rights, to writes.Target, in *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	if in.GetBaseLength() > 0 && !ufs.IsTreeTag(string(in.GetTag())) { // its base is an object
		if err := w.modes.write(ctx, rights.Account, in); err != nil {
			return nil, err
		}
	}
	reply, err := w.native.Do(ctx, native.Request{DraftRequest: in, Mount: to.Mount, Below: to.Path, Rights: rights}, data)
	whole := in.GetOp() == api.DraftOp_DRAFT_OP_COMMIT && in.GetNumber() == 0 && in.GetInode() == 0 && in.GetOffset() == 0 && in.GetBaseLength() == 0
	if errs.Kind(reply.GetKind()) != errs.Stale || !whole || isNative(to.Mount) || !w.switched(ctx, to.Mount.GetId(), false) {
		return reply, err
	}
	if to, err = w.target(in.GetMountId(), string(in.GetPath())); err != nil {
		return writes.Failure(err), nil
	}
	return w.writeThrough(ctx, rights.Account, to, in, data)
}

// SegmentSpace implements api.WorkerServiceServer.
func (s rpc) SegmentSpace(context.Context, *api.SegmentSpaceRequest) (*api.SegmentSpaceReply, error) {
	reply, disks := &api.SegmentSpaceReply{Disk: string(s.w.ID()), Disks: make(map[string]int64)}, s.w.native.Node.Disks
	if err := disks.Fault(); err != nil {
		return nil, err
	}
	space := disks.Space()
	for _, device := range slices.Sorted(maps.Keys(space.ByDevice)) {
		reply.Disk = fmt.Sprint(s.w.deps.BootID, " ", device)
		reply.FreeBytes, reply.Disks[reply.GetDisk()] = space.Free, space.ByDevice[device]
	}
	return reply, nil
}
