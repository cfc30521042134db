package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/ufs"
)

// maxCommitted bounds the paths of one call of Committed.
const maxCommitted = 1000

// writeService offers package edit. A change waits for the subscribers that hold its name, but
// not for the log of invalidations: it is enough that this master still leads after a change,
// since a later leader begins without a cache and invalidates everything (edit.Editor.TakeOver).
// Only the first change of a directory in an hour waits for Raft's log (package dirtimes).
type writeService struct {
	api.UnimplementedWriteServiceServer
	*Deps

	authorizer *authz.Authorizer
}

type editStream = grpc.BidiStreamingServer[api.EditRequest, api.EditReply]

// Committed implements api.WriteServiceServer.
func (s *writeService) Committed(ctx context.Context, r *api.CommittedRequest) (*api.CommittedReply, error) {
	paths := convert.Paths[string](r.GetPaths())
	if len(paths) > maxCommitted {
		return nil, errs.E(errs.Invalid, "tell of written files", "", fmt.Errorf("%d paths, at most %d are allowed", len(paths), maxCommitted))
	}
	for _, p := range paths {
		if err := namespace.CheckPath(p); err != nil {
			return nil, err
		}
	}
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	s.Editor.Committed(paths)
	reply := &api.CommittedReply{}
	for i, writer := range r.GetSubscribers()[:min(len(paths), len(r.GetSubscribers()))] {
		s.Invalidations.Hold(writer, paths[i], invalidation.Name) // it has the new version's entry
		reply.Held = append(reply.Held, s.Invalidations.Held(writer, paths[i]))
	}
	return reply, s.DirTimes.Secure(ctx, paths...)
}

// KeepAttributes implements api.WriteServiceServer.
func (s *writeService) KeepAttributes(ctx context.Context, r *api.KeepAttributesRequest) (*api.KeepAttributesReply, error) {
	p := string(r.GetPath())
	if err := cmp.Or(namespace.CheckPath(p), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	at, _ := s.Namespace.PlaceOf(p)
	file, change := ufs.Info{Path: at.Path, Type: ufs.File, Tag: string(r.GetTag())}, wire.ToChange(r.GetAttr())
	if file.Tag == "" {
		return &api.KeepAttributesReply{}, s.Namespace.KeepPrivate(ctx, at, change)
	}
	how := namespace.Rewritten
	if r.GetCreated() {
		how = namespace.Created
	}
	err := s.Namespace.KeepAttr(ctx, at.Mount, &file, change, how)
	return &api.KeepAttributesReply{Attr: wire.FromAttr(file.Attr)}, err
}

// AwaitHolders implements api.WriteServiceServer. It is apart from Committed so that the other
// files of that call do not wait.
func (s *writeService) AwaitHolders(ctx context.Context, r *api.AwaitHoldersRequest) (*api.AwaitHoldersReply, error) {
	p := string(r.GetPath())
	if err := cmp.Or(namespace.CheckPath(p), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	return &api.AwaitHoldersReply{}, s.Invalidations.AwaitHolders(ctx, r.GetSubscriber(), []string{p}, nil)
}

// OpenWrite implements api.WriteServiceServer.
func (s *writeService) OpenWrite(ctx context.Context, r *api.OpenWriteRequest) (*api.OpenWriteReply, error) {
	if len(r.GetHolder()) > convert.MaxIDLength {
		return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("the holder of a reservation may have %d bytes", convert.MaxIDLength))
	}
	if _, err := s.Raft.Begin(ctx, r.GetSeenIndex()); err != nil {
		return nil, err
	}
	if at, _ := s.Namespace.PlaceOf(string(r.GetPath())); r.GetThrough() && at.Mount.Back != nil {
		return s.openThrough(ctx, at)
	}
	ctx = fairshare.WithUser(ctx, authz.CallerOf(ctx).Rights.ShareOf(r.GetUser()))
	f, err := s.Editor.Open(ctx, string(r.GetPath()), r.GetHolder(), r.GetFresh())
	at, _ := s.Namespace.PlaceOf(string(r.GetPath()))
	inTree := at.Mount.Tree() != nil
	if f == nil {
		return &api.OpenWriteReply{MountId: at.Mount.ID, InTree: inTree}, err
	}
	e, err := s.entry(ctx, f, true)
	return &api.OpenWriteReply{Entry: e, ValidMs: f.Valid.Milliseconds(), MountId: f.Mount.ID, InTree: inTree}, err
}

// openThrough is OpenWrite for a file that bypasses write-back.
func (s *writeService) openThrough(ctx context.Context, at namespace.Place) (*api.OpenWriteReply, error) {
	reply := &api.OpenWriteReply{MountId: at.Mount.ID}
	info, treeTag, err := s.Native.SettleFor(ctx, at)
	if err != nil || info.Type == 0 {
		return reply, err
	}
	reply.TreeTag = []byte(treeTag)
	reply.Entry, err = s.entry(ctx, new(s.Namespace.Describe(at.Mount, info)), true)
	return reply, err
}

// Unreserve implements api.WriteServiceServer.
func (s *writeService) Unreserve(ctx context.Context, r *api.UnreserveRequest) (*api.UnreserveReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	s.Editor.Unreserve(string(r.GetPath()), r.GetHolder())
	return &api.UnreserveReply{}, nil
}

// Xattrs implements api.WriteServiceServer.
func (s *writeService) Xattrs(ctx context.Context, r *api.XattrsRequest) (*api.XattrsReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	all, err := s.Editor.Xattrs(ctx, string(r.GetPath()))
	reply := &api.XattrsReply{}
	for name, value := range all {
		reply.Xattrs = append(reply.Xattrs, &api.Xattr{Name: []byte(name), Value: value})
	}
	return reply, err
}

// Edit implements api.WriteServiceServer.
func (s *writeService) Edit(stream editStream) error {
	r, err := stream.Recv()
	if err != nil {
		return err
	}
	ctx, deposed := stream.Context(), s.Raft.Deposed()
	if _, err := s.Raft.Begin(ctx, r.GetSeenIndex()); err != nil {
		return err
	}
	s.Invalidations.Hold(r.GetSubscriber(), resultPath(r), invalidation.Name)
	f, failed := s.edit(stream, r, deposed)
	if err := s.Raft.Confirm(ctx); err != nil {
		return err // the client's repetition tells the new leader of the change
	}
	if failed != nil {
		return failed
	}
	changed := []string{string(r.GetPath())}
	if f != nil {
		changed = append(changed, f.Path) // where a rename has put it
	}
	if err := s.DirTimes.Secure(ctx, changed...); err != nil {
		return err
	}
	paths, trees := s.reachOf(r, f, changed)
	if err := s.Invalidations.AwaitHolders(ctx, r.GetSubscriber(), paths, trees); err != nil {
		return err
	}
	reply := &api.EditReply{}
	if f != nil {
		reply.ValidMs = f.Valid.Milliseconds()
		if reply.Entry, err = s.entry(ctx, f, true); err != nil {
			return err
		}
	}
	return stream.Send(reply)
}

// reachOf returns the paths that an edit has changed, by themselves or with all that is below them.
func (s *writeService) reachOf(r *api.EditRequest, f *namespace.File, changed []string) (paths, trees []string) {
	switch isDir := f != nil && f.Info.Type == ufs.Dir; {
	case isDir && r.GetOp() == api.EditOp_EDIT_OP_SET_ATTR && modes.Closes(r.GetAttr()) && f.Info.Attr != nil && f.Mount.Native == nil:
		s.Invalidations.Written(nil, changed)
	case isDir && r.GetOp() == api.EditOp_EDIT_OP_RENAME, r.GetDir():
	default:
		return changed, nil
	}
	return nil, changed
}

// asMaker has a user of another host own a new directory or file. The worker there knows that user, who
// could otherwise put nothing into it.
func asMaker(ctx context.Context, r *api.EditRequest) context.Context {
	makes := r.GetOp() == api.EditOp_EDIT_OP_MKDIR || r.GetOp() == api.EditOp_EDIT_OP_CREATE
	if c := authz.CallerOf(ctx); makes && wire.ToChange(r.GetAttr()).UID == nil {
		return access.WithAccount(ctx, cmp.Or(c.Rights.Account, c.Maker))
	}
	return ctx
}

// resultPath returns the path whose entry answers an edit.
func resultPath(r *api.EditRequest) string {
	if r.GetOp() == api.EditOp_EDIT_OP_RENAME {
		return string(r.GetTo())
	}
	return string(r.GetPath())
}

// edit makes a change. Once begun it goes on without its caller, who may come back for
// the answer, but no longer than this master leads.
func (s *writeService) edit(stream editStream, r *api.EditRequest, deposed <-chan struct{}) (*namespace.File, error) {
	ctx, cancel := s.whileLeading(context.WithoutCancel(stream.Context()), deposed)
	defer cancel()
	detach := context.AfterFunc(stream.Context(), cancel)
	defer detach()
	f, err := s.Modes.Edit(asMaker(ctx, r), editOf(r), func(f edit.Found) error {
		detach()
		found := &api.EditFound{Dir: f.Dir, Tag: []byte(f.Tag), Size: f.Size, MtimeNs: f.MTime, Cached: f.Cached}
		if err := stream.Send(&api.EditReply{Found: found}); err != nil {
			return err
		}
		_, err := stream.Recv()
		return errors.Join(err, ctx.Err())
	})
	if err != nil && ctx.Err() != nil {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("this master stopped leading during the change"))
	}
	if err == nil && r.GetOp() == api.EditOp_EDIT_OP_RENAME {
		err = s.Native.MoveLocks(ctx, string(r.GetPath()), string(r.GetTo()), r.GetSession())
	}
	return f, err
}

// whileLeading returns a context that ends when this master stops leading. cancel waits
// for the goroutine that watches for that.
func (s *writeService) whileLeading(ctx context.Context, deposed <-chan struct{}) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer end()
		select {
		case <-deposed:
		case <-s.Raft.Stopping():
		case <-ctx.Done():
		}
	})
	return ctx, func() { end(); wg.Wait() }
}

// RemoveFiles implements api.WriteServiceServer. The audit log gets each file that it has
// removed, as if Edit had.
func (s *writeService) RemoveFiles(ctx context.Context, r *api.RemoveFilesRequest) (*api.RemoveFilesReply, error) {
	deposed := s.Raft.Deposed()
	if _, err := s.Raft.Begin(ctx, r.GetSeenIndex()); err != nil {
		return nil, err
	}
	files := make([]edit.Listed, len(r.GetFiles()))
	for i, f := range r.GetFiles() {
		files[i] = edit.Listed{Name: string(f.GetName()), Tag: string(f.GetTag())}
	}
	// Like an edit it outlives its caller, so that caches are invalidated after the change.
	leading, cancel := s.whileLeading(context.WithoutCancel(ctx), deposed)
	defer cancel()
	removed, failed := s.Editor.RemoveFiles(leading, string(r.GetPath()), files)
	var gone []string
	for i, one := range authz.Removals(r) {
		if failed == nil && removed[i] {
			gone = append(gone, string(one.GetPath()))
			s.authorizer.Record(authz.CallerOf(ctx), api.WriteService_Edit_FullMethodName, one, nil)
		}
	}
	if err := cmp.Or(s.Raft.Confirm(ctx), failed); err != nil {
		return nil, err
	}
	if err := s.DirTimes.Secure(ctx, string(r.GetPath())); err != nil {
		return nil, err
	}
	return &api.RemoveFilesReply{Removed: removed}, s.Invalidations.AwaitHolders(ctx, r.GetSubscriber(), gone, nil)
}

func editOf(r *api.EditRequest) edit.Request {
	out := edit.Request{
		ID: r.GetId(), Op: edit.Op(r.GetOp()), Path: string(r.GetPath()), To: string(r.GetTo()),
		IfVersion: string(r.GetIfVersion()), Attr: wire.ToChange(r.GetAttr()),
		Dir: r.GetDir(), Prune: r.GetPrune(), NoReplace: r.GetNoReplace(), Parents: r.GetParents(), Cached: r.GetCached(),
	}
	out.Attr.Origin = attr.Origin(r.GetOrigin())
	if f := r.GetFound(); f != nil {
		out.Found = &edit.Found{Dir: f.GetDir(), Tag: string(f.GetTag()), Size: f.GetSize(), MTime: f.GetMtimeNs(), Cached: f.GetCached()}
	}
	return out
}
