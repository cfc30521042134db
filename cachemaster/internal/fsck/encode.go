package fsck

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// Between two counts lie countEvery, and restShare times as long as one took.
	countEvery = 250 * time.Millisecond
	restShare  = 4
	// sealTimeout is how long an encode waits for segments that are being written, when nothing else is left.
	sealTimeout = 10 * time.Second
	// stallTimeout is after how long without progress it fails.
	stallTimeout = 5 * time.Minute
)

// Encode implements api.FsckServiceServer. It marks the segments, and watches the keeper encode them.
func (s *Service) Encode(r *api.EncodeRequest, stream api.FsckService_EncodeServer) error {
	ctx := stream.Context()
	if err := s.raft.Confirm(ctx); err != nil {
		return err
	}
	if !s.running.TryAcquire(1) {
		return errBusy
	}
	defer s.running.Release(1)
	s.keeper.MoveInline(ctx) // what stays counts as being written
	last, called, progressed := &api.EncodeReply{}, time.Now().UnixNano(), time.Now()
	// The first count marks all segments. Bytes lose their mark if a compaction moves them before it
	// is committed. They keep their age, by which the later counts find them. What changes later is left alone.
	asks := func(*api.TreeSegment) bool { return true }
	moved := func(s *api.TreeSegment) bool { return s.GetCompacted() && s.GetChangedNs() <= called }
	for ; ; asks = moved {
		began := time.Now()
		now, err := s.countEncoded(ctx, string(r.GetPath()), asks)
		if err != nil {
			return err
		}
		if now.GetPendingBytes() != last.GetPendingBytes() {
			progressed = time.Now()
		}
		last, now.Done = now, now.GetPendingBytes() == 0 && (now.GetWritingBytes() == 0 || time.Since(progressed) >= sealTimeout)
		if err := stream.Send(now); err != nil || now.GetDone() {
			return err
		}
		if time.Since(progressed) >= stallTimeout {
			return errs.Errorf(errs.Unknown, "nothing was encoded for %v", stallTimeout).WithHint("the leader logs why, and keeps trying")
		}
		if err := wait.For(ctx, countEvery+restShare*time.Since(began)); err != nil {
			return err
		}
	}
}

// countEncoded counts the bytes of the files at and below a path, and marks the segments that asks selects.
func (s *Service) countEncoded(ctx context.Context, p string, asks func(*api.TreeSegment) bool) (*api.EncodeReply, error) {
	tops, err := s.encodable(p)
	if err != nil {
		return nil, err
	}
	reply, unasked := &api.EncodeReply{}, make(map[uint64]bool)
	pager := tree.NewPager(s.keeper.Trees, ctx.Err)
	for id := range pager.Inodes(tops) {
		file, _ := pager.Tx().Inode(id)
		for span := range pager.Spans(file.GetContent()) {
			segment := pager.Segment(span.Segment)
			ask := asks(segment)
			if ask && !segment.GetAsked() && !upkeep.Settled(segment) {
				unasked[span.Segment] = true
			}
			*s.counterOf(reply, span.Segment, segment, ask) += span.Length
		}
	}
	if err = pager.Pause(); err == nil && !s.raft.Leading() {
		err = s.raft.NotLeader()
	}
	if err == nil {
		err = s.keeper.AskToEncode(ctx, slices.Sorted(maps.Keys(unasked)))
	}
	return reply, err
}

// counterOf returns the field that counts the bytes in a segment.
func (s *Service) counterOf(reply *api.EncodeReply, id uint64, segment *api.TreeSegment, asking bool) *int64 {
	switch wanted := (asking || segment.GetAsked()) && !upkeep.Settled(segment); {
	case wanted && (segment.GetHolder() != 0 && !segment.GetCompacted() || tree.IsInline(segment)):
		return &reply.WritingBytes
	case wanted && s.keeper.Standing(id, segment).Usable > 0:
		return &reply.PendingBytes
	case wanted:
		return &reply.UnreadableBytes
	case tree.Encoded(segment):
		return &reply.EncodedBytes
	default:
		return &reply.OtherBytes
	}
}

// encodable returns the inode at a path, or else the roots below it that can be encoded.
func (s *Service) encodable(p string) (tops []uint64, _ error) {
	found, err := s.resolve(p)
	for _, n := range found {
		why := s.keeper.CanEncode(n.GetVolume())
		if m, _ := s.raft.State().MountByID(n.GetVolume()); m.Native == nil {
			why = errs.Errorf(errs.Invalid, "with write=back the workers keep files only until they are uploaded")
		}
		if err = cmp.Or(err, why); why == nil {
			tops = append(tops, n.ID)
		}
	}
	if len(tops) == 0 {
		return nil, err
	}
	return tops, nil
}
