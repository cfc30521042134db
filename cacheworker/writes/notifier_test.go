package writes

import (
	"context"
	"testing"
	"testing/synctest"

	"millrace/api"
	"millrace/internal/must"
)

// holdingLeader finds the files of the subscriber "shares" held, until it has an answer.
type holdingLeader struct {
	Leader

	answer chan error
}

func (holdingLeader) Announce(_ context.Context, r *api.CommittedRequest) (*api.CommittedReply, error) {
	reply := &api.CommittedReply{}
	for _, s := range r.GetSubscribers() {
		reply.Held = append(reply.Held, s == "shares")
	}
	return reply, nil
}

func (l holdingLeader) AwaitHolders(context.Context, *api.AwaitHoldersRequest) error {
	return <-l.answer
}

func TestOnlyHeldFilesWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		leader, done := holdingLeader{answer: make(chan error)}, make(chan error, 1)
		n := newNotifier(leader)
		held, beside := n.notify([]byte("/held"), "shares"), n.notify([]byte("/beside"), "alone")
		go n.run(t.Context())
		go func() { done <- held(t.Context()) }()
		must.OK(t, beside(t.Context()))
		must.OK(t, n.notify([]byte("/later"), "alone")(t.Context()))
		if synctest.Wait(); len(done) > 0 {
			t.Error("a held file has not waited")
		}
		leader.answer <- nil
		must.OK(t, <-done)
	})
}
