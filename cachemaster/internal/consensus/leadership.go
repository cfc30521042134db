package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"millrace/internal/errs"
)

// verification is one round of asking a majority whether this master leads.
type verification struct {
	done chan struct{}
	err  error // set before done is closed
}

// Verify returns nil if this master led at some moment after the call began.
// Calls that come while a round is under way share the next one.
func (n *Node) Verify(ctx context.Context) error {
	if n.Alone() {
		if n.raft.State() != raft.Leader {
			return n.NotLeader()
		}
		return nil
	}
	n.verifyMu.Lock()
	if n.next == nil {
		n.next = &verification{done: make(chan struct{})}
	}
	v := n.next
	if !n.verifier {
		n.verifier = true
		n.wg.Go(func() { n.runVerifications(context.WithoutCancel(ctx)) })
	}
	n.verifyMu.Unlock()
	select {
	case <-v.done:
		return v.err
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "verify leadership", "")
	}
}

func (n *Node) runVerifications(ctx context.Context) {
	for {
		n.verifyMu.Lock()
		v := n.next
		n.next = nil
		if v == nil {
			n.verifier = false
			n.verifyMu.Unlock()
			return
		}
		n.verifyMu.Unlock()
		v.err = n.verify(ctx)
		close(v.done)
	}
}

// verify counts the voters that have answered a request which was sent after the call began. The library's
// check sends those requests, but it also counts non-voters, and answers to earlier requests.
func (n *Node) verify(ctx context.Context) error {
	term, sent := n.raft.CurrentTerm(), n.trans.acks.sent.Load()
	if err := n.raft.VerifyLeader().Error(); err != nil {
		return n.translate(err, "verify leadership")
	}
	return n.whileLeading(ctx, term, func() bool {
		voters, agree := n.voters(), 0
		for _, v := range voters {
			if string(v.ID) == n.id || n.trans.acks.of(v.ID, term).request > sent {
				agree++
			}
		}
		return agree > len(voters)/2
	})
}

// leadCheck is how often a waiter looks whether its node still leads.
const leadCheck = 5 * time.Millisecond

// whileLeading waits for a condition on the followers' acknowledgements. It fails when this node
// does not lead in the term any more.
func (n *Node) whileLeading(ctx context.Context, term uint64, condition func() bool) error {
	for {
		changed := n.trans.acks.changed.Next()
		if condition() {
			return nil
		}
		if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != term {
			return n.NotLeader()
		}
		select {
		case <-changed:
		case <-time.After(leadCheck):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// HandOver gives the leadership to another voter, if there is one.
func (n *Node) HandOver(ctx context.Context) {
	if n.raft == nil || n.LeaderID() != n.id || n.Alone() {
		return
	}
	others := slices.DeleteFunc(n.voters(), func(s raft.Server) bool { return string(s.ID) == n.id })
	if err := n.transfer(ctx, others); err != nil {
		n.deps.Log.WarnContext(ctx, "leadership was not handed over", "error", err)
	}
}

// Transfer makes another voter lead. It is errs.Unavailable if that one did not
// take over in time.
func (n *Node) Transfer(ctx context.Context, s raft.Server) error {
	return errs.Wrap(n.transfer(ctx, []raft.Server{s}), "transfer leadership to", string(s.ID))
}

// allWrites is the capacity of Node.writes.
const allWrites = math.MaxInt32

// transfer makes the first of the candidates that has the whole log stand for election (Ongaro's thesis,
// section 3.10). After the library's transfer has failed, a leader may refuse all writes for ever
// (https://github.com/hashicorp/raft/issues/696).
func (n *Node) transfer(ctx context.Context, candidates []raft.Server) error {
	term := n.raft.CurrentTerm()
	// Writes go on until a candidate has answered, so a silent one delays none.
	if _, err := n.firstToCatchUp(ctx, term, candidates); err != nil {
		return err
	}
	drain, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	if err := n.writes.Acquire(drain, allWrites); err != nil {
		return tooLate(err, "the writes under way did not end")
	}
	defer n.writes.Release(allWrites)
	to, err := n.firstToCatchUp(ctx, term, candidates)
	if err != nil {
		return err
	}
	n.wg.Go(func() { // it may wait for longer than the writes should
		if err := n.trans.standNow(to); err != nil {
			n.deps.Log.DebugContext(ctx, "a master was not told to stand for election", "master", string(to.ID), "error", err)
		}
	})
	election, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	if err := n.whileLeading(election, term, func() bool { return false }); !errors.Is(err, errs.NotLeader) {
		return tooLate(err, "no election began")
	}
	return nil
}

// firstToCatchUp waits for a candidate that answers, and has all entries that this leader has now.
func (n *Node) firstToCatchUp(ctx context.Context, term uint64, candidates []raft.Server) (first raft.Server, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	last, sent := n.raft.LastIndex(), n.trans.acks.sent.Load()
	n.wg.Go(func() { _ = n.raft.VerifyLeader().Error() }) // it sends heartbeats at once
	err := n.whileLeading(ctx, term, func() bool {
		return slices.ContainsFunc(candidates, func(s raft.Server) bool {
			first = s
			ack := n.trans.acks.of(s.ID, term)
			return ack.request > sent && ack.index >= last
		})
	})
	return first, tooLate(err, "no successor has answered and caught up with the log")
}

// tooLate explains a deadline that has passed, and returns other errors as they are.
func tooLate(err error, what string) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("%s in time", what))
	}
	return err
}
