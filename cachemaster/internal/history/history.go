// Package history recognizes that the masters have started from an old image of their directories,
// such as a volume snapshot. The leader gives each worker a mark of its state (fsm.Mark) with every
// heartbeat, and the worker presents the last one that it got. If a confirmed leader's history
// lacks it, the cluster has had a state that these masters do not know. Which of the two is right
// is for an operator to say.
//
// Invariants:
//   - While such a worker is heard, the leader answers only for the masters' own group. So nothing
//     outdated is shown, nothing is freed or uploaded, and nothing is acknowledged that would be lost.
//   - Before the workers have vouched for its history, the leader gives out no mark, and removes or
//     indexes nothing in an under-store by itself.
//   - All is in memory. The evidence is on the workers' disks.
package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// forgetAfter is for how long the mark of a silent worker counts.
	forgetAfter = 10 * time.Second
	// maxAhead bounds the workers whose marks are kept. One is enough to stop all changes.
	maxAhead = 64
	// grace is for how long a master that has just started waits for the workers that it has not heard.
	grace = 3 * time.Second
	poll  = 20 * time.Millisecond

	advice = "start the masters on their newest directories; if those are lost, accept this state with `millrace masters recover`"
)

// Raft is what this package needs of the group; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Leading() bool
	ConfirmLead(context.Context) error
}

// Deps is what a guard is given.
type Deps struct {
	Raft Raft
	// Generation is consensus.Node.Generation.
	Generation func() uint64
	Now        func() time.Time
	Log        *slog.Logger
}

// Guard is safe for concurrent use.
type Guard struct {
	Deps

	// vouched says that all workers have presented marks that the state contains, or one has done so and
	// the others have had their time. One that has been away for long knows no more than an image does.
	vouched atomic.Bool
	// graceEnd is fixed by its first call.
	graceEnd func() time.Time
	logged   rate.Sometimes

	mu    sync.Mutex
	ahead map[string]witness // by worker ID
	// Until vouched: the registered workers that have presented such marks, and when the first did.
	agreed     map[string]bool
	firstAgree time.Time
}

// witness is a worker whose mark the state did not contain. On a follower it soon does.
type witness struct {
	mark    fsm.Mark
	address string
	heard   time.Time
}

// New returns a guard that has heard no worker.
func New(d Deps) *Guard {
	return &Guard{
		Deps: d, graceEnd: sync.OnceValue(func() time.Time { return time.Now().Add(grace) }),
		logged: rate.Sometimes{Interval: time.Minute}, ahead: make(map[string]witness), agreed: make(map[string]bool),
	}
}

// contains takes the mark of another cluster for none: that worker is refused for its cluster's ID. Likewise
// one from before a restore, which a release without epochs may have made.
func (g *Guard) contains(m *api.HistoryMark) bool {
	st := g.Raft.State()
	return m.GetClusterId() != st.ClusterID || m.GetIndex() < g.Generation() || st.Contains(markOf(m))
}

func markOf(m *api.HistoryMark) fsm.Mark { return fsm.Mark{Epoch: m.GetEpoch(), Index: m.GetIndex()} }

// Hear takes the mark of a heartbeat, and reports whether the state contains it.
func (g *Guard) Hear(r *api.HeartbeatRequest) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if delete(g.ahead, r.GetWorkerId()); g.contains(r.GetSeen()) {
		g.agree(g.Raft.State(), r.GetWorkerId())
		return true
	}
	if g.prune(); len(g.ahead) < maxAhead {
		g.ahead[r.GetWorkerId()] = witness{mark: markOf(r.GetSeen()), address: r.GetAddresses().GetGrpc(), heard: g.Now()}
	}
	return false
}

// agree notes a worker whose mark the state contains. The lock is held.
func (g *Guard) agree(st *fsm.State, worker string) {
	if _, registered := st.Workers[worker]; !registered || g.vouched.Load() {
		return
	}
	if len(g.agreed) == 0 {
		g.firstAgree = g.Now()
	}
	g.agreed[worker] = true
	g.vouched.Store(len(g.agreed) >= len(st.Workers) || g.Now().Sub(g.firstAgree) >= grace)
}

// prune forgets the witnesses that have fallen silent, or with which the state has caught up. The lock is held.
func (g *Guard) prune() {
	st := g.Raft.State()
	maps.DeleteFunc(g.ahead, func(_ string, w witness) bool { return st.Contains(w.mark) || g.Now().Sub(w.heard) > forgetAfter })
}

// Mark returns what a worker is to present from now on, if Hear has accepted its last one. It is nil unless
// this master leads and is in no doubt: with the mark of an old image, the worker would veto the right masters.
func (g *Guard) Mark() *api.HistoryMark {
	if !g.Raft.Leading() || !g.vouched.Load() || g.Evidence() != "" {
		return nil
	}
	st := g.Raft.State()
	return &api.HistoryMark{ClusterId: st.ClusterID, Epoch: st.Mark().Epoch, Index: st.Index}
}

// Check returns nil if the state contains a worker's mark. It is errs.Stale if this master leads
// and lacks it for good.
func (g *Guard) Check(ctx context.Context, seen *api.HistoryMark) error {
	if g.contains(seen) {
		return nil
	}
	if err := g.Raft.ConfirmLead(ctx); err != nil || g.contains(seen) {
		return err
	}
	err := oldImage(errs.Stale, "a worker "+g.compare(markOf(seen)))
	g.logged.Do(func() { g.Log.ErrorContext(ctx, "this master serves nothing", "error", err) })
	return err
}

func (g *Guard) compare(m fsm.Mark) string {
	return fmt.Sprintf("has seen a state that they do not have (its log index is %d, theirs %d)", m.Index, g.Raft.State().Index)
}

func oldImage(kind errs.Kind, evidence string) error {
	return errs.E(kind, "", "", errors.New("the masters have started from an old image: "+evidence)).WithHint(advice)
}

// Evidence names a worker whose mark the state lacks; "" if there is none. Only that of a leader means anything.
func (g *Guard) Evidence() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.ahead) > 0 {
		g.prune()
	}
	if len(g.ahead) == 0 {
		return ""
	}
	id := slices.Min(slices.Collect(maps.Keys(g.ahead)))
	who := fmt.Sprintf("worker %s at %s", id, g.ahead[id].address)
	if others := len(g.ahead) - 1; others > 0 {
		who += fmt.Sprintf(", like %d more,", others)
	}
	return who + " " + g.compare(g.ahead[id].mark)
}

// Veto returns nil if a leader may serve. Else it is errs.Unavailable, so that callers wait for the
// right masters as in an outage.
func (g *Guard) Veto(ctx context.Context) error {
	for {
		if evidence := g.Evidence(); evidence != "" {
			return oldImage(errs.Unavailable, evidence)
		}
		if g.vouched.Load() || len(g.Raft.State().Workers) == 0 || time.Now().After(g.graceEnd()) {
			return nil
		}
		if err := wait.For(ctx, poll); err != nil {
			return errs.Wrap(err, "wait for the workers", "")
		}
	}
}

// Await returns nil when the leader may act on an under-store without a change of its state.
func (g *Guard) Await(ctx context.Context) error {
	for !g.vouched.Load() || g.Evidence() != "" {
		if err := wait.For(ctx, 10*poll); err != nil {
			return errs.E(errs.Unavailable, "", "", errors.New("no worker has confirmed that the masters have the newest state"))
		}
	}
	return nil
}
