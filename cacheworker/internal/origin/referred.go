package origin

import (
	"context"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/referral"
)

// asksForReferrals reports whether r is a read at the owner that other holders might serve.
func (r *peerRead) asksForReferrals() bool {
	t, view := r.req.Ticket, r.peers.cfg.Placement
	return r.req.Shared && referral.Pays(t.Length, view.Workers()) && string(view.Owner(t, r.req.Extent.Offset)) == r.from.GetId()
}

// copyByReferrals is copyTo for a read at the owner: it reads from the holders that the owner names, and from
// the owner what they fail to deliver.
func (r *peerRead) copyByReferrals(ctx context.Context, w Writer) (n int64, err error) {
	var referrals []blockio.Referral
	for ; n < r.req.Extent.Length && err == nil; referrals = referrals[1:] {
		if len(referrals) == 0 {
			if referrals, err = r.refer(ctx, r.req.Skip(n).Extent); err != nil {
				r.count(0, err)
				return n, err
			}
		}
		var got int64
		got, err = r.follow(ctx, referrals[0], w)
		n += got
	}
	if err == nil { // and no sooner: an owner whose under-store hangs still gives referrals
		r.peers.conns.record(r.from, nil)
	}
	return n, err
}

// refer asks the owner for the sources of a prefix of e.
func (r *peerRead) refer(ctx context.Context, e block.Extent) (referrals []blockio.Referral, err error) {
	e.Length = min(e.Length, blockio.MaxReadLength)
	req := blockio.ReferRequest{Extent: e, Priority: r.priority(), ReadThrough: r.through, Slowest: r.peers.slowest.Get()}
	err = r.call(ctx, func(ctx context.Context) (err error) {
		referrals, err = r.conn.Refer(ctx, r.req.Ticket, req)
		return err
	})
	return referrals, err
}

// follow copies the extent of one referral.
func (r *peerRead) follow(ctx context.Context, to blockio.Referral, w Writer) (n int64, err error) {
	if from := r.holderOf(ctx, to); from != nil {
		source := peerRead{peers: r.peers, from: from, depth: to.Depth, req: r.req}
		n, err = source.copyTo(ctx, to.Extent, w)
		if r.writeErr = source.writeErr; r.writeErr != nil || ctx.Err() != nil {
			return n, err
		}
		r.peers.cfg.Counters.ReferredBytes.Add(n)
		r.peers.slowest.Note(blockio.Lag{Worker: to.Worker, Took: source.lag(err)})
		if err == nil {
			return n, nil
		}
	}
	got, err := r.copyTo(ctx, block.Extent{Offset: to.Extent.Offset + n, Length: to.Extent.Length - n}, w)
	return n + got, err
}

// holderOf returns the worker that a referral names; nil if that is the owner, or has no known address. Only
// masters are trusted with addresses.
func (r *peerRead) holderOf(ctx context.Context, to blockio.Referral) *api.Holder {
	if to.Depth == 0 {
		return nil
	}
	holder := r.peers.conns.connected(to.Worker)
	if holder == nil {
		_, holder = r.peers.findNamed(ctx, r.req.Ticket, to.Extent.Offset, to.Worker)
	}
	if holder == nil {
		r.peers.slowest.Note(blockio.Lag{Worker: to.Worker, Took: referral.Failed})
	}
	return holder
}

// lag returns what to report of a source whose read has ended with err.
func (r *peerRead) lag(err error) time.Duration {
	if err != nil {
		return referral.Failed
	}
	return r.longest
}
