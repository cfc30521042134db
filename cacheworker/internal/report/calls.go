package report

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// The calls that the worker makes on behalf of readers and writers.

// leaderPause is the time between two rounds of asking the masters for their leader.
const leaderPause = 100 * time.Millisecond

// Refresh sends a heartbeat to every master at once, to learn what is new. It returns nil as soon
// as found is true after an answer, or if a majority has answered.
func (m *Masters) Refresh(ctx context.Context, found func() bool) error {
	if err := ctx.Err(); err != nil { // such callers must not fill the queues
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	links := m.links()
	answers := make(chan error, len(links))
	asked, answered := 0, 0
	for _, l := range links {
		select {
		case l.reporter.kicks <- answers:
			asked++
		default: // enough callers wait for that master already
		}
	}
	last := errors.New("no master can be asked")
	for range asked {
		select {
		case err := <-answers:
			if err != nil {
				last = err
				continue
			}
			answered++
		case <-ctx.Done():
			return ctx.Err()
		}
		if found() {
			return nil
		}
	}
	if answered > len(links)/2 {
		return nil
	}
	return last
}

// Committed tells the leader of files that were written.
func (m *Masters) Committed(ctx context.Context, in *api.CommittedRequest) (reply *api.CommittedReply, err error) {
	links, err := m.links(), errors.New("no master is known")
	for range links {
		within, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
		reply, err = api.NewWriteServiceClient(links[int(m.leader.Load())%len(links)].conn).Committed(within, in)
		cancel()
		if err == nil {
			break
		}
		m.leader.Add(1)
	}
	return reply, err
}

// AwaitHolders has the leader wait for those who have cached the name of a written file.
func (m *Masters) AwaitHolders(ctx context.Context, in *api.AwaitHoldersRequest) error {
	return m.CallLeader(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewWriteServiceClient(cc).AwaitHolders(ctx, in)
		return err
	})
}

// KeepAttributes has the leader enter the attributes of a written file in the attribute index.
func (m *Masters) KeepAttributes(ctx context.Context, in *api.KeepAttributesRequest) (reply *api.KeepAttributesReply, err error) {
	err = m.CallLeader(ctx, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = api.NewWriteServiceClient(cc).KeepAttributes(ctx, in)
		return err
	})
	return reply, err
}

// CallLeader repeats an attempt, at one master after the other, until the leader has answered it or
// ctx ends. While there is a Refusal it waits, as in an outage.
func (m *Masters) CallLeader(ctx context.Context, attempt func(context.Context, *grpc.ClientConn) error) error {
	err := errors.New("no master is known")
	for {
		links, refusal := m.links(), m.Refusal()
		for i := 0; i < len(links) && refusal == nil; i++ {
			at := m.leader.Load()
			last := m.call(ctx, links[int(at)%len(links)], attempt)
			if kind := errs.KindOf(last); ctx.Err() != nil && last != nil {
				break
			} else if kind != errs.NotLeader && kind != errs.Unavailable && kind != errs.Timeout {
				return last
			}
			err = last
			m.leader.CompareAndSwap(at, at+1)
		}
		switch {
		case wait.For(ctx, leaderPause) == nil:
		case refusal != nil:
			return unavailable(refusal)
		default:
			return errs.E(errs.Unavailable, "", "", fmt.Errorf("no leader of the masters has answered: %s", err.Error())).
				WithHint("`millrace masters ls` shows whether most of them run")
		}
	}
}

func (m *Masters) call(ctx context.Context, l *link, attempt func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(m.withRun(ctx), m.cfg.Timeout)
	defer cancel()
	return attempt(ctx, l.conn)
}

// unavailable keeps the text of a refusal, whose kind would be taken to be about a user's file.
func unavailable(refusal error) error { return errs.Errorf(errs.Unavailable, "%s", refusal.Error()) }

// RightsOf returns the grants of a name. It asks all masters at once, since only the
// leader answers.
func (m *Masters) RightsOf(ctx context.Context, name string) (access.Rights, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	links := m.links()
	replies, failures := make([]*api.Rights, len(links)), make([]error, len(links))
	var g sync.WaitGroup
	for i, l := range links {
		g.Go(func() {
			if replies[i], failures[i] = api.NewAccessServiceClient(l.conn).RightsOf(ctx, &api.RightsOfRequest{Name: name}); failures[i] == nil {
				cancel()
			}
		})
	}
	g.Wait()
	for i, reply := range replies {
		if failures[i] == nil {
			return access.Rights{Name: name, Grants: wire.ToRights(reply).Grants}, nil
		}
	}
	return access.Rights{}, errs.E(errs.Unavailable, "ask the masters for the grants of", name, errors.Join(failures...))
}

// Locators returns the masters that answered their last heartbeat, or all if none did.
func (m *Masters) Locators() []api.LocationServiceClient {
	var all, answer []api.LocationServiceClient
	for _, l := range m.links() {
		all = append(all, api.NewLocationServiceClient(l.conn))
		if l.reporter.inContact.Load() {
			answer = append(answer, api.NewLocationServiceClient(l.conn))
		}
	}
	if len(answer) > 0 {
		return answer
	}
	return all
}
