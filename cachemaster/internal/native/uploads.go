package native

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/writeback"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// uploads is how package writeback gets to Raft, to the workers and to the under-stores.
type uploads struct{ s *Service }

func (s *Service) newUploader() *writeback.Uploader {
	u := writeback.New(writeback.Deps{Trees: uploads{s}, Workers: uploads{s}, Stores: uploads{s}, Log: s.Log})
	u.Ample, u.Index = s.isAmple, s.Namespace.Index
	u.AwaitHistory = func(ctx context.Context) error { return s.History.Await(ctx) }
	return u
}

// isAmple reports whether replicas take at most half of the space that each worker has for them, and none has
// to be repaired or moved.
func (s *Service) isAmple() bool {
	health := s.Upkeep.Health()
	tight := func(w *api.WorkerReplicas) bool {
		return w.GetBytes() > w.GetFreeBytes() || w.GetDraining() && w.GetReplicas() > 0
	}
	damaged := func(v *api.VolumeHealth) bool { return v.GetDegradedSegments()+v.GetUnavailableSegments() > 0 }
	return !slices.ContainsFunc(health.GetWorkers(), tight) && !slices.ContainsFunc(health.GetVolumes(), damaged)
}

func (u uploads) Mount(volume uint64) fsm.Mount {
	m, _ := u.s.Raft.State().MountByID(volume)
	return m
}

func (u uploads) Read(read func(*tree.Tx) error) error { return u.s.Store.Trees(read) }

func (u uploads) Apply(ctx context.Context, volume uint64, op *api.TreeOp) (*api.TreeResult, error) {
	return u.s.apply(ctx, fsm.Mount{ID: volume}, op)
}

func (u uploads) Locate(t *tree.Tx, m fsm.Mount, n tree.Inode) (*api.ExtentsRequest, *api.ExtentsReply) {
	reply := &api.ExtentsReply{End: n.GetSize(), Places: make(map[uint64]*api.SegmentPlaces), MtimeNs: n.GetMtimeNs()}
	if content, err := t.Content(m.ID, n.Tag()); err == nil {
		reply.Headers = content.GetHeaders()
		u.s.addExtents(t, n.GetContent(), block.Extent{Length: n.GetSize()}, reply)
	}
	return versionOf(t, m, n), reply
}

// versionOf returns a signed request for all of a file's version.
func versionOf(t *tree.Tx, m fsm.Mount, n tree.Inode) *api.ExtentsRequest {
	p := t.Path(n.GetParent(), string(n.GetName()))
	return &api.ExtentsRequest{
		Volume: m.ID, Path: []byte(p), Tag: []byte(n.Tag()), Size: n.GetSize(), Length: n.GetSize(), Signature: m.Tree().Sign(p, n.Tag(), n.GetSize()),
	}
}

func (u uploads) InUse(n tree.Inode) bool { return u.s.use.isOpen(n, u.s.Clock.Now()) }

func (u uploads) Uncover(ctx context.Context, m fsm.Mount) error {
	if u.s.use.isWritten(m, u.s.Clock.Now()) {
		return nil
	}
	return u.s.Uncover(ctx, m)
}

// Live leaves out the workers with bad disks, unless there are no others.
func (u uploads) Live() []string {
	var good, bad []string
	for _, w := range u.s.cluster().Workers {
		if w.Up {
			good = append(good, w.ID)
		} else if w.DiskFault != "" {
			bad = append(bad, w.ID)
		}
	}
	if len(good) == 0 {
		return bad
	}
	return good
}

func (u uploads) Upload(ctx context.Context, r *api.UploadRequest) (*api.UploadReply, error) {
	live := u.s.Members.Live()
	i := slices.IndexFunc(live, func(w members.Worker) bool { return w.ID == r.GetWorker() })
	if i < 0 {
		return nil, errs.Errorf(errs.Invalid, "worker %s is down", r.GetWorker())
	}
	conn, err := u.s.Workers.Conn(live[i])
	if err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	// A worker whose disk hangs keeps its connection.
	watched, stop := wait.While(ctx, time.Second, func() bool { return u.mayFinish(live[i]) })
	defer stop()
	reply, err := api.NewUploadServiceClient(conn).Upload(watched, r)
	if err != nil && watched.Err() != nil && ctx.Err() == nil {
		err = errs.Errorf(errs.Unavailable, "it is lost, or its disk is out of service")
	}
	return reply, err
}

// mayFinish reports whether a worker would be chosen again, or is silent and not lost yet.
func (u uploads) mayFinish(w members.Worker) bool {
	return slices.Contains(u.Live(), w.ID) || !slices.Contains(u.s.Members.Live(), w) && slices.Contains(u.s.Members.Reachable(), w)
}

func (u uploads) Look(ctx context.Context, m fsm.Mount, p string, withDraft bool) (*api.StoredObject, error) {
	var draft string
	info, err := u.s.Namespace.Below(ctx, namespace.Place{Mount: m, Path: p})
	if err == nil && withDraft && info.Type == ufs.File && info.Version() == info.Tag {
		info, draft, err = u.current(ctx, m, p)
	}
	return &api.StoredObject{Tag: []byte(info.Version()), Size: info.Size, Draft: draft}, err
}

func (u uploads) current(ctx context.Context, m fsm.Mount, p string) (info ufs.Info, draft string, _ error) {
	err := u.s.withWriter(ctx, m, func(w ufs.Writer) (err error) {
		info, draft, err = w.Current(ctx, p)
		return err
	})
	if errors.Is(err, errs.NotFound) {
		return ufs.Info{}, "", nil
	}
	return info, draft, err
}

func (u uploads) Abandon(ctx context.Context, m fsm.Mount, p, id string) error {
	return u.s.withWriter(ctx, m, func(w ufs.Writer) error { return w.Abandon(ctx, ufs.Draft{Path: p, ID: id}) })
}

// withWriter calls do with the under-store of a mount.
func (s *Service) withWriter(ctx context.Context, m fsm.Mount, do func(ufs.Writer) error) error {
	store, release, err := s.Stores.Use(ctx, m)
	if err != nil {
		return err
	}
	defer release()
	w, ok := ufs.As[ufs.Writer](store)
	if !ok {
		return errs.ReadOnly
	}
	return do(w)
}

func (u uploads) Uploaded(m fsm.Mount, object *api.StoredObject) {
	u.s.Namespace.Uploaded(namespace.Place{Mount: m, Path: string(object.GetPath())}, string(object.GetTag()), object.GetSize())
}

func (u uploads) Changed(m fsm.Mount, paths []string) {
	for i, p := range paths {
		paths[i] = absolute(m, p)
	}
	u.s.Invalidations.Written(paths, nil)
}

// Health is Upkeep.Health with the backlogs of write-back.
func (s *Service) Health() *api.NativeHealth {
	health, mounts := s.Upkeep.Health(), s.Raft.State().Mounts
	if slices.ContainsFunc(mounts, func(m fsm.Mount) bool { return m.Back != nil }) {
		health = proto.CloneOf(health) // which others read too
	}
	for _, m := range mounts {
		if i := slices.IndexFunc(health.GetVolumes(), func(v *api.VolumeHealth) bool { return string(v.GetPath()) == string(m.Path) }); i >= 0 && m.Back != nil {
			health.GetVolumes()[i].Backlog = s.Uploader.Backlog(m)
		}
	}
	return health
}
