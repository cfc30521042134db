package rpc

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/text"
	"millrace/ufs"
)

// listBatch bounds the entries of one message of a listing, and of one
// question to workers about what they have of files.
const listBatch = 1000

// batchTarget is after how many bytes of paths and tags a message of a listing
// is sent, so that a batch of long paths stays below rpcconn.MaxMessage.
const batchTarget = 1 << 20

// namespaceService answers what is where.
type namespaceService struct {
	api.UnimplementedNamespaceServiceServer
	*Deps
}

// NewNamespaceService returns the service that NewServer registers.
func NewNamespaceService(d Deps) api.NamespaceServiceServer { return &namespaceService{Deps: &d} }

// Stat implements api.NamespaceServiceServer. That nothing is there is an
// answer too, which may be used for as long as another.
func (s *namespaceService) Stat(ctx context.Context, r *api.StatRequest) (*api.StatReply, error) {
	index, err := s.Raft.Begin(ctx, r.GetSeenIndex())
	if err != nil {
		return nil, err
	}
	s.Invalidations.Hold(r.GetSubscriber(), string(r.GetPath()), invalidation.Name)
	var f namespace.File
	if r.GetConfirmMissing() && !r.GetLook() {
		f, err = s.Namespace.StatConfirmed(ctx, string(r.GetPath()))
	} else {
		f, err = s.Namespace.Stat(ctx, string(r.GetPath()), r.GetLook())
	}
	if gone, ok := errors.AsType[*namespace.MissingError](err); ok {
		return &api.StatReply{ValidMs: gone.Valid.Milliseconds(), AppliedIndex: index}, nil
	}
	if err != nil {
		return nil, err
	}
	e, err := s.entry(ctx, &f, r.GetWithTicket())
	if err != nil {
		return nil, err
	}
	if r.GetWithCached() {
		if err := s.fillCached(ctx, []*api.Entry{e}); err != nil {
			return nil, err
		}
	}
	reply := &api.StatReply{Entry: e, ValidMs: f.Valid.Milliseconds(), NamedMs: f.Complete.Milliseconds(), AppliedIndex: index}
	if r.GetWithParts() && e.GetAttr().GetInode().GetEtag() != "" {
		reply.Parts, err = s.Native.Parts(&f)
	}
	return reply, err
}

// fillCached enters into files how much of them is cached. Workers that do
// not answer count as having nothing.
func (s *namespaceService) fillCached(ctx context.Context, entries []*api.Entry) error {
	var ids [][]byte
	var files []*api.Entry
	for _, e := range entries {
		if e.GetType() == api.FileType_FILE_TYPE_FILE && e.GetSize() > 0 {
			ids, files = append(ids, e.GetFileId()), append(files, e)
		}
	}
	cached, _ := s.Workers.Cached(ctx, s.Members.Live(), ids)
	for i, e := range files {
		e.CachedBytes = min(cached[i].Sum(), e.GetSize())
	}
	return ctx.Err()
}

// List implements api.NamespaceServiceServer.
func (s *namespaceService) List(r *api.ListRequest, stream grpc.ServerStreamingServer[api.ListReply]) error {
	ctx := stream.Context()
	index, err := s.Raft.Begin(ctx, r.GetSeenIndex())
	if err != nil {
		return err
	}
	b := listBatcher{s: s, r: r, index: index, stream: stream, modes: s.Modes.For(ctx)}
	p, scope := string(r.GetPath()), invalidation.Children
	if r.GetRecursive() {
		scope = invalidation.Tree
	}
	s.Invalidations.Hold(r.GetSubscriber(), p, scope)
	var leftOut func(ufs.LeftOut)
	if r.GetWithLeftOut() {
		leftOut = b.modes.LeftOut(ctx, b.leaveOut)
	}
	part := namespace.Part{After: string(r.GetStartAfter())}
	if asked := r.GetPart(); asked != nil {
		part = namespace.Part{Prefix: string(asked.GetPrefix()), After: string(asked.GetAfter()), Want: int(asked.GetLimit())}
	}
	part.Markers = r.GetMarkers()
	var files iter.Seq2[namespace.File, error]
	switch {
	case r.GetRecursive():
		files = b.modes.Files(ctx, p, s.readableFiles(ctx, p, part, leftOut), leftOut)
	case r.GetPart() != nil:
		files = s.Namespace.Ordered(ctx, p, part, leftOut)
	case part.After != "":
		return errs.E(errs.Invalid, "list", p, errors.New("start_after is for recursive lists"))
	case r.GetPrefetch() > 0:
		files = s.Namespace.Prefetch(ctx, p, int(r.GetPrefetch()), leftOut)
	default:
		files = s.Namespace.Children(ctx, p, leftOut)
	}
	for f, err := range files {
		if err != nil {
			// What came before is there all the same.
			return cmp.Or(b.flush(), err)
		}
		if f.Info.Marker && f.Key() <= part.After {
			continue
		}
		if err := b.add(&f); err != nil {
			return err
		}
		if b.added == part.Want && part.Want > 0 {
			break
		}
	}
	return b.flush()
}

// listBatcher gathers the entries of a listing into messages.
type listBatcher struct {
	s      *namespaceService
	r      *api.ListRequest
	index  uint64
	modes  *modes.Checker
	stream grpc.ServerStreamingServer[api.ListReply]

	added      int // entries, those that were sent included
	entries    []*api.Entry
	leftOut    []*api.LeftOut
	bytes      int
	valid      time.Duration
	complete   time.Duration // of the last entry that has such a time
	incomplete bool
	err        error // of a message that leaveOut sent
}

// leaveOut enters a name that the listing cannot show.
func (b *listBatcher) leaveOut(o ufs.LeftOut) {
	if b.err != nil {
		return // add says so
	}
	told := leftOutProto(o)
	told.Before = uint32(len(b.entries))
	b.leftOut = append(b.leftOut, told)
	b.bytes += leftOutBytes(told)
	b.err = b.flushFull()
}

func (b *listBatcher) add(f *namespace.File) error {
	if b.err != nil {
		return b.err
	}
	e, err := b.s.checkedEntry(b.stream.Context(), b.modes, f, b.r.GetWithTickets())
	if errors.Is(err, errs.Invalid) && b.r.GetWithLeftOut() { // its path or tag is too long
		o := ufs.LeftOut{Path: f.Info.Path, Err: err}
		b.leaveOut(b.s.Namespace.Omit(f.Mount, o))
		return b.err
	}
	if err != nil {
		return err
	}
	if len(b.entries) == 0 {
		b.valid = f.Valid
	}
	b.valid = min(b.valid, f.Valid)
	b.complete, b.incomplete = cmp.Or(f.Complete, b.complete), f.Incomplete
	b.entries = append(b.entries, e)
	b.added++
	b.bytes += len(e.GetPath()) + len(e.GetTag()) + len(e.GetTicket()) + len(e.GetAttr().GetAcl()) + len(e.GetAttr().GetDefaultAcl())
	return b.flushFull()
}

// flushFull sends a message that is long enough.
func (b *listBatcher) flushFull() error {
	if len(b.entries)+len(b.leftOut) >= listBatch || b.bytes >= batchTarget {
		return b.flush()
	}
	return nil
}

func (b *listBatcher) flush() error {
	if b.r.GetCoherent() { // also before an empty list, or an error that says that nothing is there
		b.s.Invalidations.ConfirmListed(b.stream.Context())
	}
	if b.err != nil || len(b.entries)+len(b.leftOut) == 0 {
		return b.err
	}
	if b.r.GetWithCached() {
		if err := b.s.fillCached(b.stream.Context(), b.entries); err != nil {
			return err
		}
	}
	err := b.stream.Send(&api.ListReply{
		Entries: b.entries, LeftOut: b.leftOut, ValidMs: b.valid.Milliseconds(), AppliedIndex: b.index,
		CompleteMs: b.complete.Milliseconds(), Incomplete: b.incomplete,
	})
	b.entries, b.leftOut, b.bytes = nil, nil, 0
	return err
}

// Locate implements api.NamespaceServiceServer.
func (s *namespaceService) Locate(ctx context.Context, r *api.LocateRequest) (*api.LocateReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	f, err := s.Namespace.Stat(ctx, string(r.GetPath()), false)
	if err != nil {
		return nil, err
	}
	e, err := s.entry(ctx, &f, false)
	if err != nil {
		return nil, err
	}
	reply := &api.LocateReply{Entry: e}
	if f.Info.Type == ufs.Dir {
		return reply, nil
	}
	cached, _ := s.Workers.Cached(ctx, s.Members.Live(), [][]byte{e.GetFileId()})
	e.CachedBytes = min(cached[0].Sum(), e.GetSize())
	reply.Blocks = cached[0].Sorted()
	return reply, ctx.Err()
}

// Expire implements api.NamespaceServiceServer.
func (s *namespaceService) Expire(ctx context.Context, r *api.ExpireRequest) (*api.ExpireReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return &api.ExpireReply{}, s.Namespace.Expire(string(r.GetPath()), r.GetRecursive())
}

// Free implements api.NamespaceServiceServer. It fails if a worker that may
// be alive fails, since that may still have pages; what the others dropped
// stays dropped. Pinned data stays unless the caller could unpin it: the call then drops the
// rest, and fails with errs.Permission.
func (s *namespaceService) Free(ctx context.Context, r *api.FreeRequest) (*api.FreeReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	var sum members.Sum
	var kept atomic.Int64
	caller := authz.CallerOf(ctx)
	keepPinned := caller.CheckSetsRules(p) != nil
	st := s.Raft.State()
	err := s.Workers.EachPlace(ctx, st, p, s.Members.Reachable(), func(ctx context.Context, c api.WorkerServiceClient, at namespace.Place) error {
		d, err := members.RetryOnce(ctx, func() (*api.DropReply, error) {
			return c.Drop(ctx, &api.DropRequest{MountId: at.Mount.ID, Path: []byte(at.Path), KeepPinned: keepPinned, RulesVersion: st.Rules.Version})
		})
		sum.Add(d.GetFiles(), d.GetBytes())
		kept.Add(d.GetKeptBytes())
		return err
	})
	if err == nil && p == "/" && !keepPinned { // all that is cached, also of what is not bound any more
		s.Members.AwaitMounts(ctx, s.Raft.State().MountsVersion)
		err = s.Workers.Drop(ctx, s.Members.Reachable(), 0, &sum)
	}
	if err != nil {
		return nil, errs.Wrap(err, "free", p)
	}
	s.Invalidations.PostTree(ctx, p)
	reply := &api.FreeReply{}
	reply.Files, reply.FreedBytes = sum.Get()
	if n := kept.Load(); n > 0 {
		return nil, errs.Errorf(errs.Permission, "freed %s, but %s are pinned, and %s may not administer %s",
			text.Size(reply.GetFreedBytes()), text.Size(n), caller.Rights.Name, p).
			WithHint("an administrator of a pinned path can free it; `millrace rules ls` shows the pins")
	}
	return reply, nil
}

// readableFiles is Namespace.Files for a caller. Above the caller's grants it lists these
// alone, so that the rest costs nothing and is not revealed by errors.
func (s *namespaceService) readableFiles(ctx context.Context, dir string, part namespace.Part, leftOut func(ufs.LeftOut)) iter.Seq2[namespace.File, error] {
	rights := authz.CallerOf(ctx).Rights
	if rights.May(access.Read, dir) {
		return s.Namespace.Files(ctx, dir, part, leftOut)
	}
	return func(yield func(namespace.File, error) bool) {
		var keys []string // of the outermost grants, by which their files are in order
		for _, g := range rights.Grants {
			if !strings.HasPrefix(g.Path, strings.TrimSuffix(dir, "/")+"/"+part.Prefix) || rights.May(access.Read, path.Dir(g.Path)) {
				continue
			}
			switch f, err := s.Namespace.Stat(ctx, g.Path, false); {
			case err == nil && f.Info.Type == ufs.File:
				keys = append(keys, g.Path)
			case errs.KindOf(err) != errs.NotFound:
				keys = append(keys, g.Path+"/")
			}
		}
		slices.Sort(keys)
		for _, key := range slices.Compact(keys) {
			for f, err := range s.Namespace.FilesAt(ctx, path.Clean(key), part.After, false, leftOut) {
				if !yield(f, err) || err != nil {
					return
				}
			}
		}
	}
}
