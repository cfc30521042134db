package invalidation

import (
	"cmp"
	"context"
	"maps"
	"math"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/nspath"
	"millrace/ufs"
)

const (
	// arrivalTime is how long subscribers have to come to a new leader before it lets changes return.
	// They leave a silent master after as long, and the election has taken some of that.
	arrivalTime = 2 * time.Second
	// answerGrace covers the second for which mounts use an answer beyond its lifetime.
	answerGrace = 2 * time.Second
	// unposted is takeover.index until that invalidation is in the log.
	unposted = math.MaxUint64
)

// takeover makes up for what a new leader does not know: who holds the answers of earlier ones.
type takeover struct {
	index   atomic.Uint64             // of the invalidation that outdates those answers
	arrived atomic.Pointer[time.Time] // when arrivalTime is over; nil if there was nothing to take over
}

// TakeOver is for a new leader, after it has queued the invalidation of all writable under-stores.
func (s *Service) TakeOver() {
	if slices.ContainsFunc(s.Raft.State().Mounts, writesThrough) {
		s.takeover.index.Store(unposted)
		s.takeover.arrived.Store(new(s.Clock.Now().Add(arrivalTime)))
	}
}

// untilArrived returns for how much longer subscribers may be on their way to this leader.
func (s *Service) untilArrived() time.Duration {
	if at := s.takeover.arrived.Load(); at != nil {
		return at.Sub(s.Clock.Now())
	}
	return 0
}

func writesThrough(m fsm.Mount) bool { return m.Native == nil && ufs.Writable(m.Options) }

// Hold records that a subscriber is about to get an answer about p. It may be empty, for a client
// that takes no direct invalidations.
func (s *Service) Hold(subscriber, p string, scope Scope) {
	if subscriber == "" {
		return
	}
	var lifetime time.Duration
	for _, m := range s.Raft.State().Mounts {
		if root := string(m.Path); (nspath.Within(p, root) || scope != Name && nspath.Within(root, p)) && writesThrough(m) {
			lifetime = max(lifetime, s.Namespace.Lifetime(m)+answerGrace)
		}
	}
	if lifetime > 0 && namespace.CheckPath(p) == nil {
		s.holders.add(subscriber, p, scope, s.Clock.Now(), lifetime)
	}
}

// NewDirs records directories that a change may have made. Until a change at or below one has
// returned, those who hold its parent have to hear of all changes below it.
func (s *Service) NewDirs(dirs []string) { s.holders.made(dirs) }

// Held reports whether the writer of the file p has to call AwaitHolders.
func (s *Service) Held(writer, p string) bool {
	a := s.holders.of([]string{p}, nil, s.Clock.Now())
	if s.untilArrived() > 0 || len(s.connected(a, writer)) > 0 {
		return true
	}
	s.holders.settled(a)
	return false
}

// connected returns the subscribers that a writer has to wait for.
func (s *Service) connected(a *audience, writer string) []*subscriber {
	takeover := s.takeover.index.Load()
	return s.subscribers.matching(func(f *subscriber) bool { return f.id != writer && (f.heard.Load() < takeover || a.has(f.id)) })
}

// AwaitHolders follows a change of single paths or whole trees in one under-store, which the
// namespace knows of. It returns when the connected subscribers but the writer have dropped their
// answers about these names, or have had holderTimeout to. The caller has confirmed that this
// master leads; after an error it may not any more.
func (s *Service) AwaitHolders(ctx context.Context, writer string, paths, trees []string) error {
	names := slices.Concat(paths, trees)
	if len(names) == 0 {
		return nil
	}
	if at, _ := s.Namespace.PlaceOf(names[0]); at.Mount.Native != nil {
		return nil
	}
	certain := true // that no subscriber has gone to a later leader meanwhile
	if left := s.untilArrived(); left > 0 {
		if err := await.Sleep(ctx, s.Clock, left); err != nil {
			return err
		}
		certain = false
	}
	a := s.holders.of(paths, trees, s.Clock.Now())
	paths = slices.AppendSeq(slices.Clone(paths), maps.Keys(a.newDirs))
	for _, p := range slices.Concat(paths, trees) {
		paths = append(paths, path.Dir(p)) // for its time
	}
	if !s.tell(ctx, s.connected(a, writer), paths, trees, false) || !certain {
		if err := cmp.Or(ctx.Err(), s.Raft.Confirm(ctx)); err != nil {
			return err
		}
	}
	s.holders.settled(a)
	return nil
}

// Rebound follows a change of the mount table at p. It waits for all connected subscribers, since
// holders are known only in writable under-stores. The directories above p may come or go with it.
func (s *Service) Rebound(ctx context.Context, p string) {
	s.PostTree(ctx, p)
	s.tell(ctx, s.subscribers.matching(func(*subscriber) bool { return true }), slices.Collect(changes.Upward(p)), []string{p}, true)
}

// tell sends a direct invalidation, and reports whether all subscribers have confirmed it in time.
func (s *Service) tell(ctx context.Context, subscribers []*subscriber, paths, trees []string, rebound bool) (confirmed bool) {
	numbers := make([]uint64, len(subscribers))
	for i, f := range subscribers {
		numbers[i] = f.direct.add(paths, trees, rebound)
	}
	confirmed, deadline := true, s.Clock.Now().Add(holderTimeout)
	for i, f := range subscribers {
		if f.direct.await(ctx, numbers[i], deadline) {
			continue
		}
		confirmed = false
		if f.direct.newlyOverdue() {
			s.Log.WarnContext(ctx, "a client does not confirm invalidations; changes do not wait for it until it does, so check whether it is paused or overloaded",
				"client", f.name, "path", paths[0], "waited", holderTimeout)
		}
	}
	return confirmed
}
