package client

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/client/internal/dirlease"
	"millrace/internal/session"
	"millrace/internal/wait"
)

// A client has a session from when it changes a tree by inodes, locks a file, uses leases, or has had a native
// file open for a moment. Its renewals keep what it has open from being freed.

// openInodes counts the open Files of inodes and of contents.
type openInodes struct {
	mu     sync.Mutex
	counts map[uint64]int
}

func newTrees(c *Client) *Trees {
	call := func(ctx context.Context, attempt session.Attempt) error {
		return c.masters.Call(ctx, "change", "", attempt)
	}
	acquire := func(ctx context.Context, cc *grpc.ClientConn) (uint64, error) {
		reply, err := api.NewSessionServiceClient(cc).Acquire(ctx, &api.AcquireRequest{Name: []byte(c.cfg.Name)})
		c.crash.recordSession(reply.GetSession(), nil)
		return reply.GetSession(), err
	}
	return &Trees{
		c: c, session: session.NewKeeper(call, acquire), rewriters: &rewriters{}, open: &openInodes{counts: make(map[uint64]int)},
		leases: dirlease.New[*Entry](time.Now), leasing: new(sync.Once),
	}
}

// hold counts a File that is opened, or with -1 closed.
func (t *Trees) hold(e *Entry, delta int) {
	inode := e.Inode()
	if inode == nil {
		return
	}
	t.open.mu.Lock()
	defer t.open.mu.Unlock()
	for _, id := range []uint64{inode.Number, inode.Content} {
		if t.open.counts[id] += delta; t.open.counts[id] == 0 {
			delete(t.open.counts, id)
		}
	}
}

func (o *openInodes) list() (ids []uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id := range o.counts {
		if len(ids) == session.MaxOpen {
			break
		}
		ids = append(ids, id)
	}
	return ids
}

// run renews the session until ctx ends, and then releases it.
func (t *Trees) run(ctx context.Context) {
	for wait.For(ctx, session.RenewEvery) == nil {
		t.renewIfUsed(ctx)
	}
	if t.c.suspended.Load() {
		return
	}
	t.session.Release(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) error {
		_, err := api.NewSessionServiceClient(cc).Release(ctx, &api.ReleaseRequest{Session: id})
		return err
	})
}

func (t *Trees) renewIfUsed(ctx context.Context) {
	if (t.session.Current() != 0 || len(t.open.list()) > 0) && !t.c.suspended.Load() {
		_ = t.renew(ctx) // it is tried again, and readers learn of a loss by ErrStale
	}
}

func (t *Trees) renew(ctx context.Context) error {
	return t.session.Renew(ctx, func(ctx context.Context, cc *grpc.ClientConn, id uint64) (bool, error) {
		sessions := api.NewSessionServiceClient(cc)
		reply, err := sessions.Renew(ctx, &api.RenewRequest{Session: id, Open: t.open.list()})
		if token := reply.GetTakeover(); token != 0 {
			t.leases.Leave()
			reply, err = sessions.Renew(ctx, &api.RenewRequest{Session: id, Open: t.open.list(), Takeover: token})
		}
		t.reviewTruncations(reply.GetTruncations())
		return reply.GetExpired(), err
	})
}
