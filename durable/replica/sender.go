package replica

import (
	"context"
	"errors"
	"fmt"
	"io"

	"millrace/api"
)

// sender is the stream of a segment to one secondary. It reads what it sends from the primary's
// file, so nothing queues in memory for a secondary that is slow.
type sender struct {
	p      *primary
	to     *progress
	stream api.ReplicaService_ReplicateClient // nil before the first records
	sent   int64
}

func (s *sender) advance(ctx context.Context, length int64, sync bool) error {
	if err := s.sendUpTo(ctx, length, sync); err != nil || !sync {
		return err
	}
	reply, err := s.stream.Recv()
	if err == nil && reply.GetSynced() != length {
		err = fmt.Errorf("it has synced %d bytes of segment %d, not %d", reply.GetSynced(), s.p.id, length)
	}
	return err
}

func (s *sender) sendUpTo(ctx context.Context, length int64, sync bool) (err error) {
	buf, release := s.p.node.buffer()
	defer release()
	for first := true; first || s.sent < length; first = false {
		r := &api.ReplicateRequest{}
		if s.sent < length {
			if r.Records, err = s.p.node.Disks.ReadRecords(buf[:min(chunk, length-s.sent)], s.p.id, s.p.id, s.sent, length); err != nil {
				return err
			}
		}
		s.sent += int64(len(r.GetRecords()))
		r.Sync = sync && s.sent == length
		if err := s.send(ctx, r); err != nil {
			return err
		}
		s.p.noteSent(s.to)
	}
	return nil
}

func (s *sender) send(ctx context.Context, r *api.ReplicateRequest) error {
	if s.stream == nil {
		client, err := s.p.node.Dial(s.to.place)
		if err != nil {
			return err
		}
		if s.stream, err = client.Replicate(ctx); err != nil {
			return err
		}
		r.Worker, r.Segment, r.Compaction = s.to.place.GetWorker(), s.p.id, s.p.compaction
	}
	err := s.stream.Send(r)
	if errors.Is(err, io.EOF) { // the answer says why
		if _, why := s.stream.Recv(); why != nil {
			return why
		}
	}
	return err
}
