package origin

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/referral"
	"millrace/internal/breaker"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// peerTries bounds the holders that are asked for one block, beside its owner.
const peerTries = 2

// PeersConfig is what Peers needs.
type PeersConfig struct {
	Masters   func() []api.LocationServiceClient // know which workers hold a block
	Placement *placement.View
	Semaphore *admit.Semaphore
	Security  security.Transport
	Timeout   time.Duration // of one request for a chunk, connecting included
	Counters  *Counters
	Log       *slog.Logger
}

// Peers is the origin that reads from the caches of other workers. Through it, what was cached
// before a worker joined or another was drained does not come from the under-store again.
type Peers struct {
	cfg     PeersConfig
	locator *locator
	conns   *connections
	share   admit.Share
	slowest referral.Slowest
}

// NewPeers returns the origin. It connects to a peer at first use.
func NewPeers(cfg PeersConfig) *Peers {
	self, client := cfg.Placement.Self(), blockio.DefaultClientConfig()
	client.WorkerID, client.Security = string(self), cfg.Security
	return &Peers{
		cfg: cfg, locator: newLocator(cfg.Masters, self, cfg.Timeout/locateShare, cfg.Log),
		conns: newConnections(client),
	}
}

// Close closes all connections.
func (p *Peers) Close() { p.conns.close() }

// Window returns the window of all peers together.
func (p *Peers) Window() *admit.Window { return &p.share.Window }

// Breaker returns the circuit breaker of a peer that was asked before, or nil.
func (p *Peers) Breaker(id block.WorkerID) *breaker.Breaker {
	if x := p.conns.lookup(id); x != nil {
		return &x.breaker
	}
	return nil
}

// Read implements Origin. It returns no error: whatever goes wrong, the next origin is asked.
func (p *Peers) Read(ctx context.Context, req Request, sink Sink) (n int64, _ error) {
	geo := req.Ticket.Geometry()
	for n < req.Extent.Length && !req.Ticket.Unsettled {
		part := req.Skip(n)
		part.Extent = part.Extent.Intersect(geo.Block(geo.BlockOf(part.Extent.Offset)))
		got := p.readBlock(ctx, part, sink)
		if n += got; got < part.Extent.Length {
			break
		}
	}
	return n, nil
}

// readBlock asks a few peers in turn for an extent within one block. A replica's owner comes first,
// since it asks the under-store once for all replicas. While it is connected, no master is needed.
func (p *Peers) readBlock(ctx context.Context, req Request, sink Sink) (n int64) {
	var asked *api.Holder
	if req.Replica {
		asked = p.conns.connected(p.cfg.Placement.Owner(req.Ticket, req.Extent.Offset))
	}
	if asked != nil {
		var tryNext bool
		if n, tryNext = p.readFrom(ctx, asked, true, req, sink); !tryNext {
			return n
		}
	}
	holders, owner := p.find(ctx, req.Ticket, req.Extent.Offset, req.Replica || req.OwnerFirst)
	rand.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	holders = holders[:min(len(holders), peerTries)]
	if owner != nil && owner.GetAddresses().GetData() != asked.GetAddresses().GetData() {
		holders = slices.Insert(holders, 0, owner)
	}
	for _, holder := range holders {
		got, tryNext := p.readFrom(ctx, holder, req.Replica && holder == owner, req.Skip(n), sink)
		if n += got; !tryNext {
			break
		}
	}
	return n
}

// readFrom reads from one peer, and reports whether to ask another one for the rest.
func (p *Peers) readFrom(ctx context.Context, from *api.Holder, through bool, req Request, sink Sink) (n int64, tryNext bool) {
	w, err := sink.Open(req.Extent)
	if errors.Is(err, ErrPresent) {
		return req.Extent.Length, false
	}
	if err != nil {
		return 0, false
	}
	defer w.Close()
	permit, err := p.cfg.Semaphore.Acquire(ctx, &p.share, req.Extent.Length, req.Priority)
	if err != nil {
		return 0, false
	}
	defer permit.Release()
	r := peerRead{peers: p, from: from, through: through, req: req}
	if r.asksForReferrals() {
		n, err = r.copyByReferrals(ctx, w)
	} else {
		n, err = r.copyTo(ctx, req.Extent, w)
	}
	if err == nil {
		permit.Succeeded()
	}
	return n, err != nil && r.writeErr == nil && ctx.Err() == nil && errs.KindOf(err) != errs.Timeout // one timeout is enough
}

// Relay reads through the owner of the file and passes the bytes to w, for a replica that
// cannot be cached. It returns how many bytes it passed. The only error is w's.
func (p *Peers) Relay(ctx context.Context, req Request, w Writer) (n int64, err error) {
	owner := p.Owner(ctx, req.Ticket, req.Extent.Offset)
	if owner == nil {
		return 0, nil
	}
	r := peerRead{peers: p, from: owner, through: true, req: req}
	n, _ = r.copyTo(ctx, req.Extent, w)
	return n, r.writeErr
}

// Owner returns the worker that owns the byte at off; nil if that is this worker, or has no
// known address.
func (p *Peers) Owner(ctx context.Context, t *block.Ticket, off int64) *api.Holder {
	_, owner := p.find(ctx, t, off, true)
	return owner
}

// find returns the live workers that should have the whole block at off. With wantOwner it
// returns the owner apart from them, as Owner does.
func (p *Peers) find(ctx context.Context, t *block.Ticket, off int64, wantOwner bool) (holders []*api.Holder, owner *api.Holder) {
	var id block.WorkerID
	if wantOwner {
		id = p.cfg.Placement.Owner(t, off)
	}
	if id == p.cfg.Placement.Self() {
		id = ""
	}
	return p.findNamed(ctx, t, off, id)
}

// findNamed is find for any worker in place of the owner; id may be "".
func (p *Peers) findNamed(ctx context.Context, t *block.Ticket, off int64, id block.WorkerID) (holders []*api.Holder, named *api.Holder) {
	key := block.Key{File: t.FileID, Index: uint32(t.Geometry().BlockOf(off))}
	holders, named = p.locator.find(ctx, key, p.cfg.Placement.Epoch(), id)
	if named == nil && id != "" {
		if x := p.conns.lookup(id); x != nil { // its last address, for which no master is needed
			named = &api.Holder{Id: string(id), Addresses: &api.WorkerAddresses{Data: x.address}}
		}
	}
	return holders, named
}
