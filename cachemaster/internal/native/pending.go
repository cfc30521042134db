package native

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/writeback"
	"millrace/internal/access"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/rpcerr"
	"millrace/internal/size"
	"millrace/ufs"
)

// flushTimeout bounds the flush that comes before a change of an under-store's options, or its removal.
const flushTimeout = 20 * time.Second

// places returns the parts of under-stores with write-back at and below a path, by their IDs.
func (s *Service) places(ctx context.Context, p string) (all []namespace.Place, _ error) {
	if err := cmp.Or(namespace.CheckPath(p), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	for _, at := range namespace.Covering(s.Raft.State(), p) {
		if at.Mount.Back != nil {
			all = append(all, at)
		}
	}
	slices.SortFunc(all, func(a, b namespace.Place) int { return cmp.Compare(a.Mount.ID, b.Mount.ID) })
	return all, nil
}

// throughLinks returns a place without the tree's links on the way. If it is a link itself, the places
// that it leads to follow.
func (s *Service) throughLinks(at namespace.Place) (all []namespace.Place) {
	for p, inside := at.Path, true; inside && len(all) < tree.MaxFollowed; {
		h, _ := Overlay{s}.Find(at.Mount, p) // damage fails the next read too
		if all = append(all, namespace.Place{Mount: at.Mount, Path: h.Path}); !ufs.IsLinkVersion(h.Info.Version()) {
			break
		}
		p, inside = namespace.LinkTarget(h.Path, h.Info.Attr.Link)
		inside = inside && s.Namespace.Follows(h.Info.Attr.Trust, access.Read, all[len(all)-1], p)
	}
	return all
}

func (s *Service) counter() (n uint64, _ error) {
	err := s.Store.Trees(func(t *tree.Tx) error {
		n = t.Counter()
		return nil
	})
	return n, err
}

// readable keeps what the caller may know of in an under-store.
func (s *Service) readable(ctx context.Context, m fsm.Mount, keys []*api.PendingKey) []*api.PendingKey {
	rights, modes := authz.CallerOf(ctx).Rights, s.Modes.For(ctx)
	for _, k := range keys {
		if k.GetState() != api.PendingKey_STATE_REFUSED && k.GetState() != api.PendingKey_STATE_CONFLICT {
			k.Reason = []byte(aboutOthers(ctx, m, string(k.GetReason())))
		}
	}
	return slices.DeleteFunc(keys, func(k *api.PendingKey) bool {
		return !rights.May(access.Read, string(k.GetPath())) || !modes.Shows(ctx, string(k.GetPath()))
	})
}

// aboutOthers returns a reason that may name any path of an under-store, as far as the caller may know it.
func aboutOthers(ctx context.Context, m fsm.Mount, reason string) string {
	if reason == "" || authz.CallerOf(ctx).Rights.May(access.Read, string(m.Path)) {
		return reason
	}
	return "other changes fail; an administrator can see why"
}

// Flush implements api.PendingServiceServer. The under-stores take turns.
func (s *Server) Flush(ctx context.Context, r *api.FlushRequest) (*api.FlushReply, error) {
	places, err := s.places(ctx, string(r.GetPath()))
	if err == nil && r.GetResume() {
		err = s.resume(ctx, places)
	} else if err == nil && r.GetMark() == 0 {
		err = s.checkFlushed(ctx, string(r.GetPath()))
	}
	if err != nil {
		return nil, err
	}
	now, err := s.counter()
	reply := &api.FlushReply{Mark: min(cmp.Or(r.GetMark(), now), now), Done: true}
	var flushed []namespace.Place
	for _, asked := range places {
		for _, at := range s.throughLinks(asked) {
			if reply.GetDone() && err == nil {
				var failed []*api.PendingKey
				reply.Done, failed, err = s.Uploader.Flush(ctx, at.Mount, at.Path, reply.GetMark())
				reply.MoreFailed = reply.GetMoreFailed() || len(failed) > writeback.MaxFailed // also the caller's may be among the others
				reply.Failed = append(reply.Failed, s.readable(ctx, at.Mount, failed)...)
				flushed = append(flushed, at)
			}
		}
		b := s.Uploader.Backlog(asked.Mount)
		reply.Keys, reply.Bytes = reply.GetKeys()+b.GetKeys(), reply.GetBytes()+b.GetBytes()
		reply.Cause = cmp.Or(reply.GetCause(), aboutOthers(ctx, asked.Mount, b.GetCause()))
	}
	if !reply.GetDone() {
		reply.IdleMs = s.uploadsIdle()
	} else if err == nil {
		err = s.checkIndexed(ctx, flushed, reply)
	}
	if len(reply.GetFailed()) > writeback.MaxFailed {
		reply.Failed, reply.MoreFailed = reply.GetFailed()[:writeback.MaxFailed], true
	}
	return reply, err
}

// checkIndexed fails a flush without other failures if a bucket refuses the links and modes of its places.
func (s *Service) checkIndexed(ctx context.Context, places []namespace.Place, reply *api.FlushReply) error {
	for _, at := range places {
		x := s.Namespace.Index(at.Mount)
		if x == nil || len(reply.GetFailed()) > 0 || !x.Refused(at.Path) {
			continue
		}
		if err := x.Save(ctx); err != nil {
			why := aboutOthers(ctx, at.Mount, err.Error())
			return &rpcerr.Outside{Err: errs.Errorf(errs.KindOf(err), "the files are stored, but not their links, modes and times: %s", why).
				WithHint("remove the cause, and flush again; the option index=off gives them up")}
		}
	}
	return nil
}

// uploadsIdle returns for how many milliseconds no upload of a live worker has made progress.
func (s *Service) uploadsIdle() int64 {
	idle := time.Hour.Milliseconds()
	for _, w := range s.Members.Workers() {
		if state := w.GetState(); state == members.Live || state == members.Draining {
			idle = min(idle, w.GetWrites().GetIdleMs())
		}
	}
	return idle
}

// checkFlushed refuses a path that is missing and was not removed: it is mistyped, and the results are elsewhere.
func (s *Service) checkFlushed(ctx context.Context, p string) error {
	at, _ := s.Namespace.PlaceOf(p)
	writesBack := slices.ContainsFunc(s.Raft.State().Mounts, func(m fsm.Mount) bool { return m.Back != nil })
	if !writesBack || at.Mount.Back == nil && ufs.Writable(at.Mount.Options) {
		return nil
	}
	if s.removed.Contains(p) || at.Mount.Back != nil && (at.Path == "" || s.Uploader.HasPending(at.Mount, at.Path)) {
		return nil // what is pending may be a removal under an earlier leader
	}
	if at.Mount.Back == nil { // where a flush waits for no under-store
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	missing := func(p string) (bool, error) {
		_, err := s.Namespace.Stat(ctx, p, false)
		return errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir), err
	}
	if is, err := missing(p); at.Mount.Back != nil && namespace.Passing(err) {
		return err
	} else if !is || s.Modes.For(ctx).Reach(ctx, p) != nil {
		return nil
	}
	for up := range changes.Upward(p) {
		if !s.removed.Contains(up) {
			continue
		} else if is, _ := missing(up); is { // and not made again
			return nil
		}
	}
	return errs.Errorf(errs.NotFound, "it does not exist, and no removal of it is pending").WithHint("check the path; to flush everything, name none")
}

func (s *Service) resume(ctx context.Context, places []namespace.Place) error {
	err := authz.CallerOf(ctx).Rights.Check(access.Admin, "/")
	for i := 0; i < len(places) && err == nil; i++ {
		err = s.Uploader.Resume(ctx, places[i].Mount)
	}
	return err
}

// ListPending implements api.PendingServiceServer. A cursor is a mount's ID, and that of its uploader.
func (s *Server) ListPending(ctx context.Context, r *api.ListPendingRequest) (*api.ListPendingReply, error) {
	places, err := s.places(ctx, string(r.GetPath()))
	var from uint64
	var cursor string
	if after := r.GetAfter(); len(after) >= 8 {
		from, cursor = binary.BigEndian.Uint64(after), string(after[8:])
	}
	reply := &api.ListPendingReply{}
	i := slices.IndexFunc(places, func(at namespace.Place) bool { return at.Mount.ID >= from })
	if err != nil || i < 0 {
		return reply, err
	} else if places[i].Mount.ID != from {
		cursor = ""
	}
	at := s.throughLinks(places[i])[0]
	keys, next, err := s.Uploader.List(at.Mount, at.Path, cursor)
	if reply.Keys = s.readable(ctx, at.Mount, keys); next != "" {
		reply.Cursor = append(binary.BigEndian.AppendUint64(nil, places[i].Mount.ID), next...)
	} else if i+1 < len(places) {
		reply.Cursor = binary.BigEndian.AppendUint64(nil, places[i+1].Mount.ID)
	}
	return reply, err
}

// DiscardPending implements api.PendingServiceServer.
func (s *Server) DiscardPending(ctx context.Context, r *api.DiscardPendingRequest) (*api.DiscardPendingReply, error) {
	places, err := s.places(ctx, string(r.GetPath()))
	for _, at := range places {
		if err := s.mayDiscard(ctx, at, r.GetAll()); err != nil {
			return nil, err
		}
		given, err := s.Uploader.Discard(ctx, at.Mount, at.Path, r.GetAll())
		if err != nil || len(given) > 0 {
			var paths []string
			for _, k := range given {
				paths = append(paths, string(k.GetPath()))
			}
			return &api.DiscardPendingReply{Discarded: given}, cmp.Or(err, s.Invalidations.AwaitHolders(ctx, "", paths, nil))
		}
	}
	return &api.DiscardPendingReply{Done: true}, err
}

// mayDiscard refuses a place with a change to discard whose name the caller could not remove.
func (s *Service) mayDiscard(ctx context.Context, at namespace.Place, all bool) error {
	modes := s.Modes.For(ctx)
	for cursor := ""; modes != nil; {
		keys, next, err := s.Uploader.List(at.Mount, at.Path, cursor)
		for _, k := range keys {
			goes := all || k.GetState() == api.PendingKey_STATE_REFUSED || k.GetState() == api.PendingKey_STATE_CONFLICT
			if goes && err == nil {
				err = modes.Remove(ctx, string(k.GetPath()))
			}
		}
		if cursor = next; err != nil || next == "" {
			return err
		}
	}
	return nil
}

// flush waits until the under-store has what is committed at and below a path, or fails with the
// first key that it does not get. counts says which of those matter.
func (s *Service) flush(ctx context.Context, m fsm.Mount, p string, counts func(*api.PendingKey) bool) error {
	mark, err := s.counter()
	var failed []*api.PendingKey
	for done := false; !done && err == nil; {
		done, failed, err = s.Uploader.Flush(ctx, m, p, mark)
	}
	if i := slices.IndexFunc(failed, counts); i >= 0 && err == nil {
		return &rpcerr.Outside{Err: errs.Errorf(errs.Busy, "%s has not reached the under-store: %s", failed[i].GetPath(), failed[i].GetReason()).
			WithHint("`millrace pending` lists what waits, `millrace flush` tries again, and `millrace pending --discard` gives up")}
	}
	return err
}

// FlushAll is flush for a whole under-store of any kind, with its attribute index, and for a limited time.
func (s *Service) FlushAll(ctx context.Context, m fsm.Mount) error {
	soon, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if m.Back != nil {
		err := s.flush(soon, m, "", func(*api.PendingKey) bool { return true })
		if b := s.Uploader.Backlog(m); err != nil && soon.Err() != nil && ctx.Err() == nil {
			return errs.Errorf(errs.NotEmpty, "%d changes with %v are not uploaded yet: %s", b.GetKeys(), size.Bytes(b.GetBytes()), cmp.Or(b.GetCause(), "that takes longer")).
				WithHint("`millrace flush` waits for them, and `millrace pending --discard --all` gives them up")
		} else if err != nil {
			return err
		}
	}
	if x := s.Namespace.Index(m); x != nil && ufs.Writable(m.Options) {
		if err := x.Save(soon); err != nil {
			return &rpcerr.Outside{Err: errs.Errorf(errs.Busy, "links and modes would be lost: %s", err.Error()).WithHint("the option index=off gives them up")}
		}
	}
	return nil
}

// writeThrough follows a change in a tree whose under-store has write=through by now.
func (s *Service) writeThrough(ctx context.Context, m fsm.Mount, paths []string) error {
	for _, p := range slices.Compact(paths) {
		below, _ := nspath.Rel(p, string(m.Path))
		if err := s.flush(ctx, m, below, func(k *api.PendingKey) bool { return string(k.GetPath()) == p }); err != nil {
			return err
		}
	}
	return nil
}
