package cacheworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/blockio"
	"millrace/cacheworker/writes"
	"millrace/durable"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/nspath"
	"millrace/internal/vfs"
	"millrace/tier"
	"millrace/ufs"
)

// How a write gets to package writes. What that needs of the worker is in writehost.go.

// DraftsFolder is the name of the directory of drafts in a cache or data directory.
const DraftsFolder = "drafts"

// Unstored reports whether a cache or data directory has drafts, and files that could not be stored.
func Unstored(dir string) (drafts, kept bool) { return durable.Holds(filepath.Join(dir, DraftsFolder)) }

const draftsShare = 10 // of the space, by default: one in so many

// draftsPlace says where drafts are kept.
type draftsPlace struct {
	dir      string
	capacity int64
	cacheDir string // whose capacity they share; empty: none
	setAside int64  // of that capacity
}

// placeDrafts applies the defaults: the largest SSD directory, else the largest HDD
// directory, else the data directory.
func (w *Worker) placeDrafts() draftsPlace {
	given := int64(w.cfg.DraftsCapacity)
	for _, medium := range []tier.Medium{tier.SSD, tier.HDD} {
		dirs := slices.DeleteFunc(w.tier.Status(), func(d tier.DirStatus) bool { return d.Medium != medium || d.State != tier.StateOK })
		if len(dirs) > 0 && w.cfg.DraftsDir == "" {
			d := slices.MaxFunc(dirs, func(a, b tier.DirStatus) int { return cmp.Compare(a.Capacity, b.Capacity) })
			capacity := cmp.Or(given, d.Capacity/draftsShare)
			return draftsPlace{filepath.Join(d.Dir, DraftsFolder), capacity, d.Dir, min(capacity, d.Capacity/2)}
		}
	}
	p := draftsPlace{dir: cmp.Or(w.cfg.DraftsDir, filepath.Join(w.deps.DataDir, DraftsFolder))}
	for dir := p.dir; ; dir = filepath.Dir(dir) {
		if space, err := vfs.OS().Statfs(dir); err == nil || dir == filepath.Dir(dir) {
			p.capacity = cmp.Or(given, space.Free/draftsShare)
			return p
		}
	}
}

func (w *Worker) openWrites(reg prometheus.Registerer) error {
	boot, err := BootID() // not Deps.BootID, for which an operator may have set a name
	if err != nil {
		boot = fmt.Sprint("run ", w.identity.current().StartEpoch)
	}
	w.drafts, w.written = w.placeDrafts(), newWriteHost(w)
	w.setDraftsAside()
	disk := durable.Config{FS: vfs.OS(), Dir: w.drafts.dir, Capacity: w.drafts.capacity, BootID: boot}
	if w.drafts.cacheDir != "" {
		disk.Needs = filepath.Join(w.drafts.cacheDir, "format") // see tier/FORMAT.md
	}
	w.writes, err = writes.New(disk, w.cfg.UploadStall.Std(), w.written, w.log, reg)
	return err
}

// setDraftsAside has the cache leave space for drafts while an under-store has write=through. Under
// write=back only conditional PUTs need any, and not for long.
func (w *Worker) setDraftsAside() {
	var space int64
	if slices.ContainsFunc(w.mounts.Current().GetMounts(), func(m *api.UFSMount) bool { return m.GetOptions()[ufs.OptionWrite] == ufs.WriteThrough && !isNative(m) }) {
		space = w.drafts.setAside
	}
	if w.drafts.cacheDir != "" {
		w.tier.SetAside(w.drafts.cacheDir, space)
	}
}

// Write implements blockio.Drafts.
func (w *Worker) Write(ctx context.Context, from blockio.Guest, head, data []byte) ([]byte, error) {
	in := &api.DraftRequest{}
	if err := proto.Unmarshal(head, in); err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	g, p := from.(*principal), string(in.GetPath()) //nolint:forcetypeassert // Greet makes nothing else
	if in.GetOp() == api.DraftOp_DRAFT_OP_LIST {
		return g.listRecovery(ctx, in)
	}
	rights, err := g.authorizeWrite(ctx, in)
	if err != nil {
		return nil, err
	}
	if in.GetRecoveryId() != "" { // the under-store may have been bound anew since
		in.MountId = w.mountAt(p).Mount.GetId()
	}
	to, err := w.target(in.GetMountId(), p)
	if err != nil && !needsUnderStore(in) {
		to, err = writes.Target{}, nil // a file can be saved from an under-store that is gone
	}
	if err != nil { // the masters may know better than the last heartbeat
		asked := w.refresh(ctx, func() bool {
			to, err = w.target(in.GetMountId(), p)
			return err == nil
		})
		if asked != nil {
			return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("%s, as far as the worker knows: %w", err.Error(), asked))
		}
	}
	if err != nil {
		return proto.Marshal(writes.Failure(err))
	}
	ctx = fairshare.WithUser(ctx, rights.ShareOf(in.GetUser()))
	var reply *api.DraftReply
	if w.goesToTree(ctx, to.Mount, in) {
		reply, err = w.writeToTree(ctx, rights, to, in, data)
	} else {
		reply, err = w.writeThrough(ctx, rights.Account, to, in, data)
	}
	if err != nil {
		return nil, err
	}
	if in.GetOp() == api.DraftOp_DRAFT_OP_WRITE && len(reply.GetFailure()) > 0 && !reply.GetLost() {
		w.writes.CountFailure()
	}
	return proto.Marshal(reply)
}

func (w *Worker) writeThrough(ctx context.Context, a *access.Account, to writes.Target, in *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	if err := w.modes.write(ctx, a, in); err != nil {
		return nil, err
	}
	reply, err := w.writes.Do(ctx, to, in, data)
	if reply.GetEntry() != nil && w.modes.covers(string(in.GetPath())) {
		reply = proto.CloneOf(reply) // a repeated commit shares the entry
		reply.Entry.Restricted = true
	}
	return reply, err
}

// needsUnderStore is false for the requests that put a file into the recovery directory, or
// read or discard it there.
func needsUnderStore(in *api.DraftRequest) bool {
	if in.GetRecoveryId() != "" {
		return in.GetOp() == api.DraftOp_DRAFT_OP_COMMIT
	}
	return !in.GetRecover() || in.GetOp() != api.DraftOp_DRAFT_OP_DISCARD
}

// listRecovery shows the files of the recovery directory that the principal may write.
func (g *principal) listRecovery(ctx context.Context, in *api.DraftRequest) ([]byte, error) {
	rights, err := g.writeRights(ctx)
	if err != nil {
		return nil, err
	}
	mayWrite := func(p string) bool {
		return cmp.Or(rights.Authorize(access.Change{Path: p}), g.w.modes.recovers(rights.Account, p)) == nil
	}
	in.Length = min(in.GetLength(), blockio.MaxWriteData)
	return proto.Marshal(g.w.writes.ListRecovery(in, mayWrite))
}

// mountAt returns the under-store that p is in; its Mount is nil if there is none.
func (w *Worker) mountAt(p string) (to writes.Target) {
	for _, m := range w.mounts.Current().GetMounts() {
		rest, _ := nspath.Rel(p, string(m.GetPath()))
		if rest != "" && len(m.GetPath()) > len(to.Mount.GetPath()) {
			to = writes.Target{Mount: m, Path: rest}
		}
	}
	return to
}

// target returns where the file at p is written, if that is in the mount that the writer named.
func (w *Worker) target(mountID uint64, p string) (writes.Target, error) {
	to := w.mountAt(p)
	switch {
	case slices.ContainsFunc(w.mounts.Current().GetMounts(), func(m *api.UFSMount) bool { return nspath.Within(string(m.GetPath()), p) }):
		return to, errs.IsDir
	case to.Mount == nil || to.Mount.GetId() != mountID:
		return to, errs.E(errs.Stale, "", "", errors.New("the under-store is not bound there any more"))
	case !ufs.Writable(to.Mount.GetOptions()):
		return to, errs.E(errs.ReadOnly, "", "", errors.New("the under-store is read-only")).WithHint("its option write=through or write=back allows writing")
	}
	return to, ufs.CheckNotIndex(to.Mount.GetUri(), p)
}
