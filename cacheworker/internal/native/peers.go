package native

import (
	"sync"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/durable/replica"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
)

// peers are the connections to the other workers.
type peers struct {
	through security.Transport

	mu     sync.Mutex
	conns  map[string]*grpc.ClientConn // by worker ID
	closed bool
}

func (p *peers) client(at *api.ReplicaPlace) (api.ReplicaServiceClient, error) {
	cc, err := p.conn(at)
	return api.NewReplicaServiceClient(cc), err
}

func (p *peers) conn(at *api.ReplicaPlace) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch cc := p.conns[at.GetWorker()]; {
	case p.closed:
		return nil, replica.ErrStopping
	case cc != nil && cc.Target() == "passthrough:///"+at.GetAddress():
		return cc, nil
	case cc != nil:
		_ = cc.Close() // the worker has moved
		delete(p.conns, at.GetWorker())
	case p.conns == nil:
		p.conns = make(map[string]*grpc.ClientConn)
	}
	cc, err := rpcconn.Dial(at.GetAddress(), p.through)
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
