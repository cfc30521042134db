package origin

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/bufpool"
	"millrace/internal/errs"
	"millrace/internal/tracing"
)

// peerRead reads for one request from one peer.
type peerRead struct {
	peers   *Peers
	from    *api.Holder
	through bool // the peer fetches what it lacks
	depth   int  // of a peer to which the owner has referred; else 0
	req     Request

	conn     *blockio.Conn // nil before the first call
	longest  time.Duration // of the calls
	writeErr error         // of the Writer
}

// copyTo writes the bytes e to w, and counts the outcome. It requests whole pages, since only those have checksums.
func (r *peerRead) copyTo(ctx context.Context, e block.Extent, w Writer) (n int64, err error) {
	var handle uint32
	buf := bufpool.Chunks.Get()
	defer func() {
		bufpool.Chunks.Put(buf)
		if handle != 0 {
			r.conn.CloseHandle(handle)
		}
		r.count(n, err)
	}()
	geo := r.req.Ticket.Geometry()
	for page, end := geo.PageRange(e); page < end; {
		chunkEnd := min(page+bufpool.ChunkSize/block.PageSize, end)
		chunk := geo.PagesExtent(page, chunkEnd)
		if handle, err = r.readChunk(ctx, handle, buf[:chunk.Length], chunk.Offset, e.End()-chunk.End()); err != nil {
			return n, err
		}
		r.req.trace(tracing.Peer)
		for ; page < chunkEnd; page++ {
			part := geo.Page(page).Intersect(e)
			if r.writeErr = w.Write(part.Offset, buf[part.Offset-chunk.Offset:][:part.Length]); r.writeErr != nil {
				return n, r.writeErr
			}
			n += part.Length
		}
	}
	return n, nil
}

// readChunk fills b, and opens the handle if that is 0. An owner fetches the following bytes with the same request.
func (r *peerRead) readChunk(ctx context.Context, handle uint32, b []byte, off, following int64) (uint32, error) {
	o := blockio.ReadOptions{
		CachedOnly: !r.through, ReadThrough: r.through, Referred: r.depth > 0, Checked: true,
		Priority: r.priority(), PlacementEpoch: r.peers.cfg.Placement.Epoch(), Following: following,
	}
	err := r.call(ctx, func(ctx context.Context) (err error) {
		if handle == 0 {
			handle, err = r.conn.OpenRead(ctx, r.req.Ticket, b, off, o)
		} else {
			_, err = r.conn.ReadAt(ctx, handle, b, off, o)
		}
		return err
	})
	if err == nil {
		r.peers.conns.record(r.from, nil)
	}
	return handle, err
}

// call connects and does one request within the timeout, and tells the peer's circuit breaker of an error.
func (r *peerRead) call(ctx context.Context, request func(context.Context) error) (err error) {
	began := time.Now()
	within, cancel := r.withTimeout(ctx)
	defer cancel()
	if r.conn == nil {
		r.conn, err = r.peers.conns.connect(within, r.from)
	}
	if err == nil {
		err = request(within)
	}
	if err != nil && errors.Is(context.Cause(within), errSilent) {
		err = errSilent
	}
	if err != nil && ctx.Err() == nil {
		r.peers.conns.record(r.from, err)
	}
	r.longest = max(r.longest, time.Since(began))
	return err
}

func (r *peerRead) priority() blockio.Priority {
	if r.req.Priority.Background() {
		return blockio.PriorityLoad
	}
	return blockio.PriorityRead
}

func (r *peerRead) count(n int64, err error) {
	c := r.peers.cfg.Counters
	c.PeerBytes.Add(n)
	switch {
	case err == nil:
		c.PeerServed.Add(1)
	case errors.Is(err, errs.NotCached):
		c.PeerMissing.Add(1)
	default:
		c.PeerFailed.Add(1)
		r.peers.cfg.Log.Debug("reading from another worker", "worker", r.from.GetId(), "path", r.req.Ticket.Path, "err", err)
	}
}
