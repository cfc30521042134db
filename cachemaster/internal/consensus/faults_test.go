package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// https://github.com/hashicorp/raft/issues/695
func TestDeposedLeaderStoresNothingInItsSuccessorsTerm(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		paused, resume := false, make(chan struct{})
		a.onLog.Store(new(func(message string) {
			if strings.Contains(message, "updating configuration") { // the library's last step before it reads its term
				paused = true
				<-resume
			}
		}))
		removed := make(chan error)
		go func() { removed <- a.Remove(c.name) }()
		synctest.Wait()
		if !paused {
			t.Fatal("the leader did not pause")
		}
		g.hold(func(p packet) bool { return p.caller == a })
		g.write(g.leaderAmong(b, c), "second")
		time.Sleep(g.cfg.HeartbeatTimeout) // the successor's heartbeats arrive
		close(resume)
		if err := <-removed; err == nil {
			t.Error("a deposed leader has removed a member")
		}
		g.heal()
		g.converge()
	})
}

func TestSlowDisksCauseNoElection(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		term := a.raft.CurrentTerm()
		for _, slow := range [][]*member{{b, c}, {a}} {
			for _, m := range slow {
				m.diskDelay.Store(int64(4 * g.cfg.HeartbeatTimeout))
			}
			g.write(a, numbered("slow", 3)...)
			g.converge()
			for _, m := range slow {
				m.diskDelay.Store(0)
			}
		}
		if now := a.raft.CurrentTerm(); now != term || !a.leads() {
			t.Errorf("the term went from %d to %d, and the leader is %q", term, now, a.LeaderID())
		}
	})
}

// https://github.com/hashicorp/raft/issues/696
func TestFailedTransfersStopNoWrites(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		// The library's state after such a failure depends on a random choice.
		for range 10 {
			g.isolate(c)
			g.write(a, "not on c")
			for range 2 {
				if err := a.Transfer(t.Context(), c.server()); errs.KindOf(err) != errs.Unavailable {
					t.Fatalf("a transfer to a silent member: %v", err)
				}
				synctest.Wait()
			}
			g.isolate(b, c)
			g.until("the leader steps down", func() bool { return !a.leads() })
			g.heal()
			if leader := g.leaderAmong(a, b, c); leader != a {
				g.converge()
				must.OK(t, leader.Transfer(t.Context(), a.server()))
			}
			g.write(g.leaderAmong(a), "afterwards")
			g.converge()
		}
	})
}

func TestTransferToASilentMemberDelaysNoWrite(t *testing.T) {
	inGroup(t, func(g *group, a, _, c *member) {
		t := g.t
		g.isolate(c)
		failed := make(chan error)
		go func() { failed <- a.Transfer(t.Context(), c.server()) }()
		synctest.Wait()
		began := time.Now()
		g.write(a, "meanwhile")
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the write waited for %v", waited)
		}
		if err := <-failed; errs.KindOf(err) != errs.Unavailable {
			t.Errorf("the transfer: %v", err)
		}
	})
}

func TestHandOverUnderWrites(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		a.diskDelay.Store(int64(time.Millisecond))
		c.diskDelay.Store(int64(5 * time.Millisecond))
		g.isolate(b)
		var writers sync.WaitGroup
		for range 4 {
			writers.Go(func() {
				var err error
				for err == nil {
					_, err = a.Apply(t.Context(), []byte("busy"))
				}
				if !errors.Is(err, errs.NotLeader) {
					t.Errorf("a writer is left in doubt: %v", err)
				}
			})
		}
		time.Sleep(20 * time.Millisecond)
		term := a.raft.CurrentTerm()
		a.HandOver(t.Context())
		writers.Wait()
		if now := g.leaderAmong(c).raft.CurrentTerm(); now != term+1 {
			t.Errorf("it took %d elections", now-term)
		}
	})
}

func TestHalfSentSnapshotPreventsNoElection(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		must.OK(t, c.Close())
		g.write(a, numbered("not on c", 5)...)
		must.OK(t, g.compact(a))
		var sending, frozen atomic.Bool
		g.hold(func(p packet) bool {
			if bytes.Contains(p.data, []byte(snapshotPadding)) && sending.Swap(true) {
				frozen.Store(true)
			}
			return frozen.Load() && p.touches(a)
		})
		g.start(c)
		g.until("the leader freezes within a snapshot", frozen.Load)
		g.write(g.leaderAmong(b, c), "afterwards")
		g.heal()
		g.converge()
	})
}

// A candidate's requests go over connections that have been idle since the last election.
func TestIdleConnectionsStay(t *testing.T) {
	inGroup(t, func(g *group, a, b, _ *member) {
		t := g.t
		g.elect(b)
		time.Sleep(3 * raftTimeout)
		term := b.raft.CurrentTerm()
		g.elect(a)
		if now := a.raft.CurrentTerm(); now != term+1 {
			t.Errorf("it took %d elections", now-term)
		}
	})
}

// https://github.com/hashicorp/raft/issues/697
func TestSnapshotReplacesADivergentLog(t *testing.T) {
	const committed = 20
	// The tail ends before the snapshot, with it, after it, and so far after it that compaction reaches the snapshot.
	for _, uncommitted := range []int{5, committed + 1, 50, 200} {
		t.Run(fmt.Sprint(uncommitted), func(t *testing.T) {
			inGroup(t, func(g *group, a, b, c *member) {
				t := g.t
				g.isolate(a)
				for _, command := range numbered("lost", uncommitted) {
					a.raft.Apply([]byte(command), 0)
				}
				leader := g.leaderAmong(b, c)
				g.write(leader, numbered("kept", committed)...)
				must.OK(t, g.compact(leader))
				time.Sleep(raftTimeout)
				g.restart(a) // the requests that were held are void
				g.heal()
				g.until("the snapshot is installed", func() bool { return len(a.state.all()) > 1 })
				g.write(leader, "afterwards")
				g.converge()
				g.restart(a)
				g.converge()
				must.OK(t, leader.Transfer(t.Context(), a.server()))
				g.write(g.leaderAmong(a), "last")
				g.converge()
			})
		})
	}
}

// A deposed leader has compacted all its committed entries away, and its successor still has them.
func TestOwnSnapshotBeforeADivergentLog(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		g.isolate(a)
		for _, command := range numbered("lost", 3) {
			a.raft.Apply([]byte(command), 0)
		}
		g.write(g.leaderAmong(b, c), "kept")
		must.OK(g.t, g.compact(a))
		g.heal()
		g.converge()
	})
}

// A master that was killed between a snapshot and the cleanup of its log, or ran an earlier release.
func TestStartDropsALogThatItsSnapshotContradicts(t *testing.T) {
	inGroup(t, func(g *group, a, _, c *member) {
		t := g.t
		g.write(a, numbered("kept", 3)...)
		g.converge()
		must.OK(t, c.Snapshot())
		last := c.raft.LastIndex()
		must.OK(t, c.Close())
		log, err := openRaftLog(c.dir, nil)
		must.OK(t, err)
		must.OK(t, log.DeleteRange(last-2, last))
		must.OK(t, log.StoreLog(&raft.Log{Index: last - 2, Term: 1, Data: []byte("lost")}))
		must.OK(t, log.Close())
		g.start(c)
		g.write(a, "afterwards")
		g.converge()
	})
}

func TestNonvotersConfirmNoLeader(t *testing.T) {
	inGroup(t, func(g *group, a, b, c *member) {
		t := g.t
		d := g.add("d")
		g.start(d)
		must.OK(t, a.AddNonvoter(d.name, d.name))
		must.OK(t, a.Verify(t.Context()))
		g.converge()
		g.hold(func(p packet) bool { return p.touches(a) != p.touches(d) })
		g.elect(b)
		g.write(b, "not on a")
		if err := a.Verify(t.Context()); !errors.Is(err, errs.NotLeader) {
			t.Errorf("the deposed leader: %v", err)
		}
	})
}

func TestLateAnswersConfirmNoLeader(t *testing.T) {
	inGroup(t, func(g *group, a, b, _ *member) {
		t := g.t
		g.hold(func(p packet) bool { return p.caller == a && p.answer })
		time.Sleep(g.cfg.LeaderLeaseTimeout / 2)
		g.isolate(a)
		g.elect(b)
		g.write(b, "not on a")
		verified := make(chan error)
		go func() { verified <- a.Verify(t.Context()) }()
		synctest.Wait()
		if !a.leads() {
			t.Fatal("it has noticed already")
		}
		g.hold(func(p packet) bool { return p.callee == a || p.caller == a && !p.answer })
		if err := <-verified; !errors.Is(err, errs.NotLeader) {
			t.Errorf("the deposed leader: %v", err)
		}
	})
}

// Whatever happens, all members end with one log, which has every confirmed write. A leader that
// is verified has all writes that were confirmed before.
func TestRandomFaults(t *testing.T) {
	for range testmode.Size(2, 20) {
		seed := testmode.Seed(t)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			inGroup(t, func(g *group, a, _, _ *member) {
				t := g.t
				var confirmed []string
				lacks := func(m *member) bool {
					has := m.state.all()
					return slices.ContainsFunc(confirmed, func(c string) bool { return !slices.Contains(has, c) })
				}
				for step := range 60 {
					m := g.members[random.IntN(3)]
					switch random.IntN(7) {
					case 0:
						g.isolate(m)
					case 1:
						g.heal()
					case 2:
						g.restart(m)
					case 3:
						m.HandOver(t.Context())
					case 4:
						time.Sleep(time.Millisecond) // a snapshot's name has the time
						_ = g.compact(m)             // it may have nothing new
					default:
						time.Sleep(time.Duration(random.Int64N(int64(3 * g.cfg.ElectionTimeout))))
					}
					for _, m := range g.members {
						ready := m.leads() && slices.Contains(m.state.all(), fmt.Sprint("term", m.raft.CurrentTerm()))
						if ready && m.Verify(t.Context()) == nil && lacks(m) {
							t.Fatalf("step %d: %s is verified, and lacks a write", step, m.name)
						}
						for _, command := range numbered("unconfirmed", random.IntN(8)) {
							m.raft.Apply([]byte(command), 0)
						}
						for _, command := range []string{fmt.Sprint(m.name, step), fmt.Sprint("term", m.raft.CurrentTerm())} {
							if g.confirms(m, command) {
								confirmed = append(confirmed, command)
							}
						}
					}
				}
				g.heal()
				g.converge()
				if lacks(a) || len(confirmed) == 0 {
					t.Errorf("confirmed %q, applied %q", confirmed, a.state.all())
				}
			})
		})
	}
}
