package native

import (
	"cmp"
	"context"
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

const (
	// lockPoll bounds the wait of one TestLock.
	lockPoll = time.Second
	// pageRanges bounds the ranges of one page of locks, beside those of its last lock.
	pageRanges = 1 << 14
)

// lockWaiters wakes the calls that wait for locks. Files share its broadcasts by a hash.
type lockWaiters [64]*await.Broadcast

func newLockWaiters() (w lockWaiters) {
	for i := range w {
		w[i] = await.NewBroadcast()
	}
	return w
}

func (w *lockWaiters) of(l *api.TreeLock) *await.Broadcast {
	return w[(l.GetInode()+xxhash.Sum64(l.GetPath()))%uint64(len(w))]
}

func (w *lockWaiters) wakeAll() {
	for _, b := range w {
		b.Notify()
	}
}

// mayLock authorizes a lock. As on a local disk, that takes the right to read its file.
func (s *Server) mayLock(ctx context.Context, t *tree.Tx, l tree.Lock) error {
	rights := authz.CallerOf(ctx).Rights
	if l.GetInode() == 0 {
		if err := namespace.CheckPath(string(l.GetPath())); err != nil {
			return err
		}
		return cmp.Or(rights.Check(access.Read, string(l.GetPath())), s.checkPathLock(string(l.GetPath())))
	}
	f, err := s.find(ctx, t, l.GetInode())
	if err != nil {
		return err
	}
	return rights.Check(access.Read, absolute(f.mount, f.path))
}

// SetLock implements api.LockServiceServer.
func (s *Server) SetLock(ctx context.Context, asked *api.TreeOp) (*api.LockReply, error) {
	op, err := ownPart(asked)
	if err != nil {
		return nil, err
	} else if err := tree.CheckLock(op.GetLock()); err != nil {
		return nil, err
	}
	if op.GetLock().GetInode() == 0 {
		s.switching.RLock()
		defer s.switching.RUnlock()
	}
	var held tree.Lock
	var expired bool
	err = s.prepare(ctx, func(t *tree.Tx) error {
		held = t.Held(tree.Lock{Session: op.GetStamp().GetSession(), TreeLock: op.GetLock()})
		expired = isOthers(t, authz.CallerOf(ctx), held.Session)
		if expired || len(held.GetRanges()) > 0 || len(op.GetLock().GetRanges()) == 0 { // a holder can always unlock
			return nil
		}
		return s.mayLock(ctx, t, held)
	})
	if err != nil || expired {
		return &api.LockReply{Expired: expired}, err
	}
	result, err := s.apply(ctx, fsm.Mount{}, op)
	if len(held.GetRanges()) > 0 {
		s.waiters.of(held.TreeLock).Notify()
	}
	return &api.LockReply{Expired: result.GetExpired(), Conflict: result.GetConflict()}, err
}

// TestLock implements api.LockServiceServer.
func (s *Server) TestLock(ctx context.Context, r *api.TestLockRequest) (*api.LockReply, error) {
	if err := tree.CheckLock(r.GetLock()); err != nil {
		return nil, err
	}
	over, stop := s.Clock.After(lockPoll)
	defer stop()
	for l := (tree.Lock{Session: r.GetSession(), TreeLock: r.GetLock()}); ; {
		changed, reply := s.waiters.of(l.TreeLock).Next(), &api.LockReply{}
		err := s.read(ctx, func(t *tree.Tx) error {
			reply.Expired = t.Session(l.Session) == nil || isOthers(t, authz.CallerOf(ctx), l.Session)
			if reply.GetExpired() || len(l.GetRanges()) == 0 {
				p := string(l.GetPath())
				reply.Removed = s.wasRemoved(p) && authz.CallerOf(ctx).Rights.May(access.Read, p)
				return nil
			}
			reply.Conflict = wire.FromRange(t.Conflict(t.Held(l), wire.ToRanges(l.GetRanges())))
			return s.mayLock(ctx, t, l)
		})
		if err != nil || reply.GetConflict() == nil || !r.GetWait() {
			return reply, err
		}
		select {
		case <-changed:
		case <-over:
			return reply, nil
		case <-ctx.Done():
			return nil, errs.Wrap(ctx.Err(), "wait for a lock", "")
		}
	}
}

// ListLocks implements api.LockServiceServer. A page may be empty without being the last.
func (s *Server) ListLocks(ctx context.Context, r *api.ListLocksRequest) (*api.ListLocksReply, error) {
	if err := namespace.CheckPath(string(r.GetPath())); err != nil {
		return nil, err
	}
	reply := &api.ListLocksReply{}
	err := s.read(ctx, func(t *tree.Tx) error {
		rows, ranges := 0, 0
		for cursor, l := range t.Locks(string(r.GetAfter())) {
			if held := s.describeLock(t, l, string(r.GetPath()), authz.CallerOf(ctx).Rights); held != nil {
				reply.Locks = append(reply.Locks, held)
			}
			if rows, ranges = rows+1, ranges+len(l.GetRanges()); rows == pageSize || ranges >= pageRanges {
				reply.Cursor = []byte(cursor)
				break
			}
		}
		return nil
	})
	return reply, err
}

// describeLock returns nil unless the file has a path within dir that the rights may read.
func (s *Server) describeLock(t *tree.Tx, l tree.Lock, dir string, rights access.Rights) *api.HeldLock {
	shown := func(p string) bool { return nspath.Within(p, dir) && rights.May(access.Read, p) }
	n, _ := t.Inode(l.GetInode())
	if m, err := s.mount(n.GetVolume()); err == nil {
		for p := range t.Paths(n) {
			if l.Path = []byte(absolute(m, shortened(m, n, p))); shown(string(l.GetPath())) {
				break
			}
		}
	}
	if len(l.GetPath()) == 0 || !shown(string(l.GetPath())) {
		return nil
	}
	session := t.Session(l.Session)
	return &api.HeldLock{Lock: l.TreeLock, Removed: n.Exists() && n.GetLinks() == 0, Client: session.GetName(), Owner: session.GetOwner()}
}

// MoveLocks has the locks by path follow a file or directory that a session, or 0, has renamed.
func (s *Service) MoveLocks(ctx context.Context, from, to string, session uint64) error {
	var locked bool
	err := s.Store.Trees(func(t *tree.Tx) error {
		locked = len(t.LocksAt(from, 1)) > 0
		return nil
	})
	if err != nil || !locked {
		return err
	}
	defer s.waiters.wakeAll()
	move := &api.TreeMoveLocks{From: []byte(from), To: []byte(to), Session: session}
	_, err = s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_MoveLocks{MoveLocks: move}})
	return err
}
