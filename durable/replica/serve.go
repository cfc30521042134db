package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
)

// maxListed bounds the replicas of one message.
const maxListed = 1 << 16

// admit refuses a request that is meant for another worker.
func (n *Node) admit(worker string) error {
	switch {
	case worker != n.Worker:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("its address belongs to the worker %s now", n.Worker))
	case n.tasks.Life.Err() != nil:
		return ErrStopping
	}
	return nil
}

// create refuses a replica whose tombstone has overtaken the request, as after a pause: nobody
// would delete it. A tombstone that comes after the check finds the file.
func (n *Node) create(worker string, segmentID, id uint64, compaction bool) (*segment.Writer, error) {
	if err := n.admit(worker); err != nil {
		return nil, err
	}
	file, err := n.Disks.Create(segmentID, id, compaction)
	if err != nil || !n.buried.Contains(id) {
		return file, err
	}
	file.Close()
	_, err = n.Disks.Remove(id)
	return nil, errors.Join(errs.E(errs.Stale, "", "", fmt.Errorf("replica %d was dropped", id)), err)
}

// Replicate implements api.ReplicaServiceServer. The replica ends with the stream, and no other
// continues it.
func (n *Node) Replicate(stream api.ReplicaService_ReplicateServer) error {
	r, err := stream.Recv()
	if err != nil {
		return err
	}
	file, err := n.create(r.GetWorker(), r.GetSegment(), r.GetSegment(), r.GetCompaction())
	if err != nil {
		return err
	}
	defer file.Close()
	defer file.Uncache()
	for n.tasks.Life.Err() == nil {
		if err := receive(file, r, stream); err != nil {
			return err
		}
		if r, err = stream.Recv(); err != nil {
			return err
		}
	}
	return ErrStopping
}

func receive(file *segment.Writer, r *api.ReplicateRequest, stream api.ReplicaService_ReplicateServer) error {
	if err := file.AppendRecords(r.GetRecords()); err != nil || !r.GetSync() {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	length, _ := file.Size()
	return stream.Send(&api.ReplicateReply{Synced: length})
}

// ReadExtents implements api.ReplicaServiceServer.
func (n *Node) ReadExtents(_ context.Context, r *api.ReadExtentsRequest) (*api.ReadExtentsReply, error) {
	if err := n.admit(r.GetWorker()); err != nil {
		return nil, err
	}
	var length int64
	for _, e := range r.GetExtents() {
		if length += e.GetLength(); !wire.ToSpan(e).Valid() || length > block.MaxRecord {
			return nil, errs.E(errs.Invalid, "read extents", "", fmt.Errorf("the extent %v is not valid, or one too many", e))
		}
	}
	data := rpcconn.NewPayload(length)
	rest := data
	for _, e := range r.GetExtents() {
		if err := n.Disks.Read(rest[:e.GetLength()], r.GetReplica(), wire.ToSpan(e)); err != nil {
			return nil, n.noteRead(r.GetReplica(), err)
		}
		rest = rest[e.GetLength():]
	}
	return &api.ReadExtentsReply{Data: data, Checksum: block.Checksum(data)}, nil
}

// ReadRecords implements api.ReplicaServiceServer.
func (n *Node) ReadRecords(_ context.Context, r *api.ReadRecordsRequest) (*api.ReadRecordsReply, error) {
	if err := n.admit(r.GetWorker()); err != nil {
		return nil, err
	}
	if r.GetPosition() < segment.Start || r.GetPosition() >= r.GetEnd() {
		return nil, errs.E(errs.Invalid, "read records", "", fmt.Errorf("there are none from %d to %d", r.GetPosition(), r.GetEnd()))
	}
	records, err := n.readRecords(rpcconn.NewPayload(spaceFor(r)), r)
	return &api.ReadRecordsReply{Records: records}, err
}

// spaceFor returns how many bytes are read for a request. The last record may end behind its end.
func spaceFor(r *api.ReadRecordsRequest) int64 {
	beyond := largestRecord
	if most := r.GetMaxRecord(); most > 0 && most < block.MaxRecord {
		beyond = block.RecordHeader + most
	}
	return min(r.GetEnd()-r.GetPosition(), chunk-beyond) + beyond
}

func (n *Node) readRecords(buf []byte, r *api.ReadRecordsRequest) ([]byte, error) {
	records, err := n.Disks.ReadRecords(buf, r.GetSegment(), r.GetReplica(), r.GetPosition(), r.GetEnd())
	return records, n.noteRead(r.GetReplica(), err)
}

// ListReplicas implements api.ReplicaServiceServer.
func (n *Node) ListReplicas(r *api.ListReplicasRequest, stream api.ReplicaService_ListReplicasServer) error {
	if err := n.admit(r.GetWorker()); err != nil {
		return err
	}
	ids, err := n.Disks.List()
	for page := range slices.Chunk(ids, maxListed) {
		reply := &api.ListReplicasReply{Replicas: page}
		for i := 0; i < len(page) && r.GetWithLengths(); i++ {
			reply.Lengths = append(reply.Lengths, n.Disks.Length(page[i]))
		}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
	return err
}
