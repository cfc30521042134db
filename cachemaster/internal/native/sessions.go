package native

import (
	"context"
	"slices"
	"sync"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/ufs"
)

const (
	// maxClients bounds the sessions of clients.
	maxClients = 1 << 14
	// maxTombstones bounds those of one renewal.
	maxTombstones = 1000
	// maxName is where the name of a session is cut, in bytes.
	maxName = 512
)

// lease is what the leader remembers of a session.
type lease struct {
	missed int // ticks since its last renewal
	worker bool
	open   []uint64 // the inodes and contents that it needs
	// Its last renewal came when the trees' counter was at renewedAt. It was sent after the one
	// before it was answered, so it names all that is open of the removals up to knows.
	knows, renewedAt uint64
}

// leases are those of one term.
type leases struct {
	mu  sync.Mutex
	all map[uint64]*lease
}

// of returns the lease of a session, which begins if it has none. The lock is held.
func (l *leases) of(id uint64, s *api.TreeSession) *lease {
	if l.all == nil {
		l.all = make(map[uint64]*lease)
	}
	if l.all[id] == nil {
		l.all[id] = &lease{worker: s.GetWorker() != ""}
	}
	return l.all[id]
}

func (l *leases) renew(t *tree.Tx, id uint64, open []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	one := l.of(id, t.Session(id))
	one.missed, one.open, one.knows, one.renewedAt = 0, open, one.renewedAt, t.Counter()
}

// isCurrent reports whether a session is far from its expiry.
func (l *leases) isCurrent(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[id] == nil || l.all[id].missed < leaseTicks/2
}

func (l *leases) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.all)
}

// treesInUse reports whether the tables have anything to manage. In a cluster that only caches they have not.
// It must not be called within a transaction.
func (s *Service) treesInUse() (used bool) {
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage stops this master
		used = t.InUse()
		return nil
	})
	return used
}

// isOthers reports whether a session exists and is not the caller's, for whom it counts as expired.
func isOthers(t *tree.Tx, c *authz.Caller, id uint64) bool {
	s := t.Session(id)
	if s == nil {
		s = t.ExpiredSession(id)
	}
	if s.GetWorker() != "" {
		return !c.ActsAsWorker()
	}
	return s != nil && !mayBe(c, s.GetOwner())
}

// mayBe reports whether a caller can be the owner of a session. Without certificates, the master of a client's own
// host knows it by its uid, and the others by no name. So its name changes with the leader.
func mayBe(c *authz.Caller, owner string) bool {
	who := c.Who()
	return who == owner || who == "" && access.IsLocalName(owner) || owner == "" && access.IsLocalName(who) && c.User.Level == access.Admin
}

// Acquire implements api.SessionServiceServer.
func (s *Server) Acquire(ctx context.Context, r *api.AcquireRequest) (*api.AcquireReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	c, st := authz.CallerOf(ctx), s.Raft.State()
	mayLock := slices.ContainsFunc(st.Mounts, func(m fsm.Mount) bool { return ufs.Writable(m.Options) })
	switch worker := r.GetWorker(); {
	case !s.treesInUse() && (worker != "" || !mayLock):
		return nil, errs.Errorf(errs.Unsupported, "the cluster has no native under-store")
	case worker != "" && (!c.ActsAsWorker() || len(worker) > convert.MaxIDLength):
		return nil, errs.Errorf(errs.Permission, "%s is no worker", c.Rights.Name)
	case worker == "" && s.leases.count() >= maxClients:
		return nil, errs.Errorf(errs.Busy, "the cluster has %d sessions", maxClients).WithHint("close some clients")
	}
	opened := &api.TreeSession{Owner: c.Who(), Worker: r.GetWorker(), Name: r.GetName()[:min(len(r.GetName()), maxName)]}
	result, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: opened}})
	if err != nil {
		return nil, err
	}
	return &api.AcquireReply{Session: result.GetId()}, s.Store.Trees(func(t *tree.Tx) error {
		s.leases.renew(t, result.GetId(), nil)
		return nil
	})
}

// Renew implements api.SessionServiceServer.
func (s *Server) Renew(ctx context.Context, r *api.RenewRequest) (*api.RenewReply, error) {
	if len(r.GetOpen()) > session.MaxOpen {
		return nil, errs.Errorf(errs.Invalid, "a session may name up to %d open inodes and contents", session.MaxOpen)
	}
	id, reply := r.GetSession(), &api.RenewReply{}
	return reply, s.read(ctx, func(t *tree.Tx) error {
		if reply.Expired = t.Session(id) == nil || isOthers(t, authz.CallerOf(ctx), id); reply.GetExpired() {
			return nil
		}
		s.leases.renew(t, id, r.GetOpen())
		reply.Truncations, reply.Takeover = t.TruncationsOf(id), s.DirLeases.CheckIn(id, r.GetTakeover())
		if worker := t.Session(id).GetWorker(); worker != "" {
			reply.Tombstones = t.Tombstones(worker, maxTombstones)
			s.use.noteDrafts(r.GetDisk().GetWriting(), s.Clock.Now())
			s.Uploader.Hear(t, r.GetDisk(), reply)
			s.Upkeep.Hear(worker, r.GetDisk(), reply)
			reply.Inline = s.Upkeep.InlineVolumes(t, worker, r.GetDisk())
		}
		return nil
	})
}

// Release implements api.SessionServiceServer.
func (s *Server) Release(ctx context.Context, r *api.ReleaseRequest) (*api.ReleaseReply, error) {
	var own bool
	err := s.read(ctx, func(t *tree.Tx) error {
		own = t.Session(r.GetSession()) != nil && !isOthers(t, authz.CallerOf(ctx), r.GetSession())
		return nil
	})
	if err == nil && own {
		err = s.endSession(ctx, r.GetSession())
	}
	return &api.ReleaseReply{}, err
}

func (s *Service) expireSession(ctx context.Context, id uint64) error {
	defer s.waiters.wakeAll()
	_, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_ExpireSession{ExpireSession: id}})
	return err
}

func (s *Service) endSession(ctx context.Context, id uint64) error {
	defer s.waiters.wakeAll()
	_, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_EndSession{EndSession: id}})
	return err
}

// hasExpired reports whether the session of a stamp, which may be nil, has ended.
func (s *Service) hasExpired(stamp *api.Stamp) (ended bool) {
	_ = s.Store.Trees(func(t *tree.Tx) error { // damage fails the change too
		ended = stamp != nil && t.Session(stamp.GetSession()) == nil
		return nil
	})
	return ended
}
