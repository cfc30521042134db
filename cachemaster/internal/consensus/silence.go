package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/internal/await"
)

const (
	// detectSteps divides the heartbeat timeout into the steps by which the masters detect the
	// leader's silence one after the other. A step is long enough for the previous master to have
	// been refused.
	detectSteps = 10
	// detectAgain bounds how often the library is made to check.
	detectAgain = 20 * time.Millisecond
)

// detectSilence makes the library detect a silent leader as soon as the heartbeat timeout
// has passed, until ctx ends.
//
// By itself the library checks at random moments, one to two timeouts apart, and a node that
// has detected it gets no vote from one that has not. Here the nodes check one after the other,
// in the order of their IDs, so votes are not split and the node that completes the majority is
// elected. The library still decides everything; this only times its check.
func (n *Node) detectSilence(ctx context.Context, c await.Clock) {
	timeout := n.cfg.HeartbeatTimeout
	for pause := timeout; await.Sleep(ctx, c, pause) == nil; {
		leader := n.LeaderID()
		if leader == "" || leader == n.id {
			pause = timeout / 2
			continue
		}
		after := timeout + time.Duration(n.turn(leader))*(timeout/detectSteps)
		if pause = after - time.Since(n.raft.LastContact()); pause <= 0 {
			n.checkLeader()
			pause = detectAgain
		}
	}
}

// turn returns how many others detect the leader's silence before this master.
func (n *Node) turn(leader string) int {
	var ids []string
	for _, s := range n.voters() {
		if string(s.ID) != leader {
			ids = append(ids, string(s.ID))
		}
	}
	slices.Sort(ids)
	return max(slices.Index(ids, n.id), 0)
}

// checkLeader makes the library check whether the leader is silent, which it does when
// the timeout is lowered.
func (n *Node) checkLeader() {
	conf := n.raft.ReloadableConfig()
	higher := conf
	higher.HeartbeatTimeout++
	higher.ElectionTimeout++ // it must not be below
	for _, c := range []raft.ReloadableConfig{higher, conf} {
		if err := n.raft.ReloadConfig(c); err != nil {
			n.deps.Log.Debug("checking whether the leader is silent", "error", err)
		}
	}
}
