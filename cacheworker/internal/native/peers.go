package native

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
)

// peers are the connections to the other workers.
type peers struct {
	mu     sync.Mutex
	conns  map[string]*grpc.ClientConn // by worker ID
	closed bool
}

func (p *peers) conn(at *api.SegmentPlace, through security.Transport) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch cc := p.conns[at.GetWorker()]; {
	case p.closed:
		return nil, errStopping
	case cc != nil && cc.Target() == "passthrough:///"+at.GetAddress():
		return cc, nil
	case cc != nil:
		_ = cc.Close() // the worker has moved
		delete(p.conns, at.GetWorker())
	case p.conns == nil:
		p.conns = make(map[string]*grpc.ClientConn)
	}
	cc, err := rpcconn.Dial(at.GetAddress(), through)
	if err == nil {
		p.conns[at.GetWorker()] = cc
	}
	return cc, err
}

func (p *peers) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, cc := range p.conns {
		_ = cc.Close() // nothing was written
	}
}

// readRemote returns the bytes of spans, one after the other, from the worker that has them.
func (s *Service) readRemote(ctx context.Context, at *api.SegmentPlace, spans []block.Span) ([]byte, error) {
	in, length := &api.ReadSegmentsRequest{}, int64(0)
	for _, span := range spans {
		in.Extents, length = append(in.Extents, wire.FromSpan(span)), length+span.Length
	}
	cc, err := s.peers.conn(at, s.Peers)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	reply, err := api.NewWorkerServiceClient(cc).ReadSegments(ctx, in)
	if err == nil && (int64(len(reply.GetData())) != length || block.Checksum(reply.GetData()) != reply.GetChecksum()) {
		err = errs.E(errs.Unavailable, "", "", errors.New("its answer was damaged on the way"))
	}
	return reply.GetData(), errs.Wrap(err, "read the only copy from worker", at.GetWorker()+" at "+at.GetAddress())
}

// ReadSegments answers another worker.
func (s *Service) ReadSegments(in *api.ReadSegmentsRequest) (*api.ReadSegmentsReply, error) {
	var length int64
	for _, e := range in.GetExtents() {
		if length += e.GetLength(); !wire.ToSpan(e).Valid() || length > block.MaxRecord {
			return nil, errs.E(errs.Invalid, "read segments", "", fmt.Errorf("the extent %v is not valid, or one too many", e))
		}
	}
	data := make([]byte, length)
	rest := data
	for _, e := range in.GetExtents() {
		if err := s.Segments.Read(rest[:e.GetLength()], wire.ToSpan(e)); err != nil {
			return nil, err
		}
		rest = rest[e.GetLength():]
	}
	return &api.ReadSegmentsReply{Data: data, Checksum: block.Checksum(data)}, nil
}
