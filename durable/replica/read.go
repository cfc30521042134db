package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/outage"
	"millrace/internal/rpcconn"
)

const (
	// A worker has failoverAfter to answer a read while another one can be asked, and else readTimeout.
	failoverAfter = 2 * time.Second
	readTimeout   = 10 * time.Second
	// stripe is how much of a segment is read from one of several replicas that are equally near.
	stripe = 4 << 20

	fsckHint = "`millrace fsck` names the files that are affected"
)

// The ranks of replicas, the best first.
const (
	rankOwn = iota
	rankNear
	rankFar
	rankSlow
	rankDoubtful
	rankOwnBad // a local read has no timeout
)

// Read fills the parts of p that spans cover; p stands for the file from an offset on, and has at
// most block.MaxRecord bytes.
func (n *Node) Read(ctx context.Context, p []byte, offset int64, spans []block.Span, places map[uint64]*api.SegmentPlaces) error {
	bySegment := make(map[uint64][]block.Span)
	for _, span := range spans {
		bySegment[span.Segment] = append(bySegment[span.Segment], span)
	}
	for id, spans := range bySegment {
		read := n.readReplicated
		if places[id].GetEncoding() != nil {
			read = n.readEncoded
		} else if places[id].GetInline() != nil {
			read = n.readInline
		}
		if err := read(ctx, places[id], p, offset, spans); err != nil {
			return err
		}
	}
	return nil
}

// AreRemote reports whether most of some segments have no replica in this failure domain.
func (n *Node) AreRemote(places map[uint64]*api.SegmentPlaces) bool {
	near := 0
	for _, of := range places {
		if of.GetInline() != nil || slices.ContainsFunc(of.GetReplicas(), func(at *api.ReplicaPlace) bool { return at.GetDomain() == n.Domain }) {
			near++
		}
	}
	return 2*near < len(places)
}

func (n *Node) readReplicated(ctx context.Context, of *api.SegmentPlaces, p []byte, offset int64, spans []block.Span) error {
	last := slices.MaxFunc(spans, func(a, b block.Span) int { return cmp.Compare(a.Reach(), b.Reach()) })
	return n.fromAny(ctx, of, last.Reach(), func(ctx context.Context, at *api.ReplicaPlace) error {
		return n.readSpans(ctx, at, p, offset, spans)
	})
}

// fromAny calls read with one replica after the other, the best first, until it succeeds. It
// needs them up to a position.
func (n *Node) fromAny(ctx context.Context, of *api.SegmentPlaces, reach int64, read func(context.Context, *api.ReplicaPlace) error) error {
	var failures []error
	order := n.ranked(of, reach)
	for i, at := range order {
		timeout := readTimeout
		if i+1 < len(order) && !order[i+1].GetDoubtful() {
			timeout = failoverAfter
		}
		err := n.try(ctx, at, timeout, read)
		if err == nil || ctx.Err() != nil {
			return err
		}
		failures = addFailure(failures, err)
	}
	if len(failures) == 0 {
		return errs.E(errs.Corrupt, "", "", fmt.Errorf("segment %d has no replica", of.GetSegment()))
	}
	return errs.E(kindOfAll(failures), "", "", fmt.Errorf("no replica of segment %d can be read: %s", of.GetSegment(), oneLine(failures...))).
		WithHint(fsckHint)
}

// kindOfAll prefers the failure of a worker that may come back.
func kindOfAll(failures []error) errs.Kind {
	return errs.KindOf(failures[max(slices.IndexFunc(failures, outage.Is), 0)])
}

// try calls read with one replica, and notes a worker that does not answer.
func (n *Node) try(ctx context.Context, at *api.ReplicaPlace, timeout time.Duration, read func(context.Context, *api.ReplicaPlace) error) error {
	within, cancel := context.WithTimeout(ctx, timeout)
	err := read(within, at)
	if cancel(); err == nil || ctx.Err() != nil {
		return err
	}
	if err = errs.Wrap(err, "worker", at.GetWorker()); errors.Is(err, errs.Unavailable) || errors.Is(within.Err(), context.DeadlineExceeded) {
		n.peers.markSlow(at.GetWorker())
	}
	return err
}

// ranked returns the replicas by their distance, and those last that will probably fail. Among
// equals each stripe begins with another one, so that a large read uses all.
func (n *Node) ranked(of *api.SegmentPlaces, reach int64) []*api.ReplicaPlace {
	all := of.GetReplicas()
	if len(all) < 2 {
		return all
	}
	first := (of.GetSegment() + uint64(reach/stripe)) % uint64(len(all))
	order := slices.Concat(all[first:], all[:first])
	slices.SortStableFunc(order, func(a, b *api.ReplicaPlace) int { return cmp.Compare(n.rank(a, reach), n.rank(b, reach)) })
	return order
}

func (n *Node) rank(at *api.ReplicaPlace, reach int64) int {
	switch {
	case at.GetWorker() == n.Worker && n.Disks.Fault() != nil:
		return rankOwnBad
	case at.GetDoubtful() || at.GetLength() < reach:
		return rankDoubtful
	case at.GetWorker() == n.Worker:
		return rankOwn
	case n.peers.isSlow(at.GetWorker()):
		return rankSlow
	case at.GetDomain() == n.Domain:
		return rankNear
	default:
		return rankFar
	}
}

func (n *Node) readSpans(ctx context.Context, at *api.ReplicaPlace, p []byte, offset int64, spans []block.Span) error {
	if at.GetWorker() == n.Worker {
		for _, span := range spans {
			if err := n.Disks.Read(p[span.Offset-offset:][:span.Length], at.GetId(), span); err != nil {
				return n.noteRead(at.GetId(), err)
			}
		}
		return nil
	}
	r, length := &api.ReadExtentsRequest{Worker: at.GetWorker(), Replica: at.GetId()}, int64(0)
	for _, span := range spans {
		r.Extents, length = append(r.Extents, wire.FromSpan(span)), length+span.Length
	}
	client, err := n.Dial(at)
	if err != nil {
		return err
	}
	buf, release := n.space(length)
	defer release()
	reply, err := client.ReadExtents(ctx, r, rpcconn.Into(buf[:cap(buf)]))
	data := reply.GetData()
	if err != nil || int64(len(data)) != length || block.Checksum(data) != reply.GetChecksum() {
		return cmp.Or[error](err, errs.E(errs.Unavailable, "", "", errors.New("its answer was damaged on the way")))
	}
	for _, span := range spans {
		data = data[copy(p[span.Offset-offset:][:span.Length], data):]
	}
	return nil
}
