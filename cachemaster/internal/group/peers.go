package group

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

// Peers holds one gRPC connection to each other master that was asked
// something. It is safe for concurrent use.
type Peers struct {
	security security.Transport

	mu     sync.Mutex
	conns  map[string]*grpc.ClientConn // by address
	closed bool
}

// NewPeers returns a pool without connections.
func NewPeers(s security.Transport) *Peers {
	return &Peers{security: s, conns: make(map[string]*grpc.ClientConn)}
}

// Conn returns the connection to a master.
func (g *Peers) Conn(address string) (*grpc.ClientConn, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, errs.E(errs.Unavailable, "connect", address, await.ErrStopping)
	}
	conn := g.conns[address]
	if conn == nil {
		var err error
		if conn, err = rpcconn.Dial(address, g.security); err != nil {
			return nil, err
		}
		g.conns[address] = conn
	}
	return conn, nil
}

// Close closes all connections.
func (g *Peers) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	var found []error
	for _, c := range g.conns {
		found = append(found, c.Close())
	}
	return errors.Join(found...)
}

// ask asks the master at an address, which has groupTimeout to answer.
func ask[R any](ctx context.Context, g *Peers, address string, f func(context.Context, api.GroupServiceClient) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	c, err := g.Conn(address)
	if err != nil {
		var none R
		return none, err
	}
	return f(ctx, api.NewGroupServiceClient(c))
}

// askAll asks the masters at the addresses at once. The answers are in the same order, and nil
// for those that gave none.
func askAll[R any](ctx context.Context, g *Peers, addresses []string, f func(context.Context, api.GroupServiceClient) (*R, error)) []*R {
	replies := make([]*R, len(addresses))
	var wg sync.WaitGroup
	for i, a := range addresses {
		wg.Go(func() { replies[i], _ = ask(ctx, g, a, f) })
	}
	wg.Wait()
	return replies
}

// askLeader asks the masters at the addresses one after the other, and whom
// they name as the leader, until one answers as the leader does.
func askLeader[R any](ctx context.Context, g *Peers, addresses []string, f func(context.Context, api.GroupServiceClient) (R, error)) (r R, err error) {
	err = errs.E(errs.Unavailable, "ask the leader", "", errors.New("no other master is known"))
	asked := map[string]bool{}
	for len(addresses) > 0 && ctx.Err() == nil {
		a := addresses[0]
		addresses = addresses[1:]
		if asked[a] {
			continue
		}
		asked[a] = true
		if r, err = ask(ctx, g, a, f); err == nil {
			return r, nil
		}
		if nl, ok := errors.AsType[*rpcerr.NotLeader](err); ok && nl.Leader != "" {
			addresses = append([]string{nl.Leader}, addresses...)
		}
	}
	return r, err
}

func whoLeads(ctx context.Context, c api.GroupServiceClient) (*api.LeaderReply, error) {
	return c.Leader(ctx, &api.LeaderRequest{})
}

// Survey asks the masters at the addresses who leads. The answers are as those of askAll.
func (g *Peers) Survey(ctx context.Context, addresses []string) []*api.LeaderReply {
	return askAll(ctx, g, addresses, whoLeads)
}
