package group

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
)

// copyTimeout bounds the copy of one file from or to another master.
const copyTimeout = 10 * time.Second

// filePeer is the JobFileService of another master.
type filePeer struct {
	conns       *Peers
	id, address string
}

// FilePeers implements jobfiles.Group.
func (s *Service) FilePeers() (peers []jobfiles.Peer, err error) {
	servers, _, err := s.Node.Servers()
	for _, v := range servers {
		if id := string(v.ID); id != s.Node.ID() && v.Suffrage == raft.Voter {
			peers = append(peers, filePeer{conns: s.Peers, id: id, address: s.Raft.State().Masters[id].GRPC})
		}
	}
	return peers, err
}

func (p filePeer) call(ctx context.Context, f func(context.Context, api.JobFileServiceClient) error) error {
	if p.address == "" {
		return errs.E(errs.Unavailable, "master", p.id, errors.New("it was not heard of yet"))
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	conn, err := p.conns.Conn(p.address)
	if err == nil {
		err = f(ctx, api.NewJobFileServiceClient(conn))
	}
	return errs.Wrap(err, "master", p.id)
}

// Read implements jobfiles.Peer.
func (p filePeer) Read(ctx context.Context, name string) (packed []byte, err error) {
	err = p.call(ctx, func(ctx context.Context, c api.JobFileServiceClient) error {
		reply, err := c.ReadJobFile(ctx, &api.ReadJobFileRequest{Name: name})
		packed = reply.GetPacked()
		return err
	})
	return packed, err
}

// Write implements jobfiles.Peer.
func (p filePeer) Write(ctx context.Context, name string, packed []byte) error {
	return p.call(ctx, func(ctx context.Context, c api.JobFileServiceClient) error {
		_, err := c.WriteJobFile(ctx, &api.WriteJobFileRequest{Name: name, Packed: packed})
		return err
	})
}
