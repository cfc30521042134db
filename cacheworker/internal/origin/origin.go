// Package origin reads what a worker does not have in its cache from where it is.
//
// An [Origin] delivers an extent of a ticket's file to a [Sink]. There are two, which a miss
// asks in this order: [Peers], the caches of other workers, and [UnderStore]. Origins share no
// requests and cache nothing; that is the work of package fetch.
//
// Invariants:
//   - An origin delivers only bytes of the ticket's version. Those from a peer have been
//     compared with their checksums.
//   - Each request holds a permit of the worker's semaphore, except for a relay, which runs
//     at the pace of its reader.
//   - Waits between workers form no cycle. A peer answers from its cache or declines, unless it owns
//     the block and is asked to read through for a replica, or the owner has referred to a fetch of
//     that peer. Such a fetch asked the owner earlier, and had its permit by then.
package origin

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/internal/latency"
	"millrace/internal/tracing"
)

// An Origin is a place that has the bytes of files. It is safe for concurrent use.
type Origin interface {
	// Read delivers a prefix of req.Extent to sink, in order, and returns its length. A short
	// read without an error leaves the rest to the next origin. An error ends the miss.
	Read(ctx context.Context, req Request, sink Sink) (n int64, err error)
}

// Request names an extent of one version of a file, and says for whom it is read.
type Request struct {
	Ticket   *block.Ticket
	Extent   block.Extent
	Priority *admit.SharedPriority
	Trace    *tracing.Origin // records which origins served; may be nil

	// Replica is set if the bytes are a copy beside their owner's, made for local readers. The
	// owner is asked first, and fetches what it lacks.
	Replica bool
	// OwnerFirst asks the owner first for what it has cached.
	OwnerFirst bool
	// Shared is set if other workers can read the bytes here as they arrive, so that the owner may refer them here.
	Shared bool
	// Untrusted is set if the bytes will be cached on the word of a client's ticket.
	Untrusted bool
}

// Skip returns the request without its first n bytes.
func (r Request) Skip(n int64) Request {
	r.Extent = block.Extent{Offset: r.Extent.Offset + n, Length: r.Extent.Length - n}
	return r
}

func (r Request) trace(source tracing.Sources) {
	if r.Trace != nil {
		r.Trace.Add(source)
	}
}

// A Sink receives what an origin reads.
type Sink interface {
	// Open is called before an origin requests e, so that nothing is transferred that the sink
	// cannot take. If it returns ErrPresent, e counts as delivered.
	Open(e block.Extent) (Writer, error)
}

// ErrPresent is returned by a Sink that has the whole extent already.
var ErrPresent = errors.New("the bytes are present")

// A Writer takes the bytes of one extent.
type Writer interface {
	// Write takes the part of the extent that lies in the next page. It must not retain data.
	Write(off int64, data []byte) error
	// Close is called once, also after an error.
	Close()
}

// SinkFunc is a Sink that needs no preparation.
type SinkFunc func(off int64, data []byte) error

// Open implements Sink.
func (f SinkFunc) Open(block.Extent) (Writer, error) { return f, nil }

// Write implements Writer.
func (f SinkFunc) Write(off int64, data []byte) error { return f(off, data) }

// Close implements Writer.
func (SinkFunc) Close() {}

// Chain is an Origin that asks its members in order, each for what is still missing. It never
// returns a short read without an error.
type Chain []Origin

// Read implements Origin.
func (c Chain) Read(ctx context.Context, req Request, sink Sink) (n int64, err error) {
	for _, o := range c {
		got, err := o.Read(ctx, req.Skip(n), sink)
		if n += got; err != nil || n == req.Extent.Length {
			return n, err
		}
	}
	return n, errs.E(errs.Unavailable, "", "", fmt.Errorf("no origin has %v", req.Skip(n).Extent))
}

// Counters are the sums of what the origins did.
type Counters struct {
	PeerBytes     atomic.Int64
	ReferredBytes atomic.Int64 // of those, from holders that the owner has named
	// Requests to peers, by their outcome.
	PeerServed, PeerMissing, PeerFailed atomic.Int64

	UFSBytesForReads  atomic.Int64 // for readers or their read-ahead
	UFSBytesForRemote atomic.Int64 // of those, for other hosts
	// RemoteBytes were sent to readers on other hosts, or read from replicas there for readers here.
	RemoteBytes  atomic.Int64
	UFSFirstByte latency.Recorder
}
