package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/rpcerr"
)

// WatchMembership streams the membership from the presumed leader to each, until the stream
// fails or the master falls silent: one that is cut off has an outdated view of the workers.
// The next call then tries another master.
func (m *Masters) WatchMembership(ctx context.Context, each func(*api.Membership)) error {
	addr, cc, err := m.pick()
	if err != nil {
		return err
	}
	err = m.streamMembership(ctx, cc, each)
	if nl, ok := errors.AsType[*rpcerr.NotLeader](err); ok {
		m.moved(addr, nl.Leader)
	} else if ctx.Err() == nil {
		m.failed(addr)
	}
	return fmt.Errorf("master %s: %w", addr, err)
}

func (m *Masters) streamMembership(ctx context.Context, cc *grpc.ClientConn, each func(*api.Membership)) error {
	ctx, cancel := context.WithCancel(ctx)
	var g sync.WaitGroup
	defer g.Wait()
	defer cancel()
	g.Go(func() {
		m.untilSilent(ctx, cc)
		cancel()
	})
	stream, err := api.NewClusterServiceClient(cc).Watch(ctx, &api.WatchRequest{})
	if err != nil {
		return err
	}
	for {
		msg, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, addr := range msg.GetMasters() {
			m.learn(addr)
		}
		each(msg)
	}
}

// AccessToken asks for a token that tells workers what this client may do.
func (m *Masters) AccessToken(ctx context.Context) (reply *api.GetPassReply, err error) {
	err = m.Call(ctx, "get an access token", "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = api.NewAccessServiceClient(cc).GetPass(ctx, &api.GetPassRequest{})
		return err
	})
	return reply, err
}
