package native

import (
	"context"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// expiryTicks is how often expired drafts are looked for. A new leader so leaves their writers time to touch them.
const expiryTicks = 120

// StepDraft implements api.SegmentServiceServer.
func (s *Server) StepDraft(ctx context.Context, r *api.StepDraftRequest) (*api.StepDraftReply, error) {
	op, err := ownPart(r.GetOp())
	if err != nil || op.GetDraftStep() == nil {
		return nil, errs.Errorf(errs.Invalid, "it is no step of a draft")
	} else if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	result, err := s.apply(ctx, fsm.Mount{ID: op.GetVolume()}, op)
	reply := &api.StepDraftReply{Expired: result.GetExpired(), Rewrite: result.GetRewrite()}
	if reply.GetExpired() || len(reply.GetRewrite()) > 0 {
		return reply, nil
	} else if err != nil || op.GetDraftStep().GetKind() != api.TreeDraftStep_KIND_RESUME {
		return reply, err
	}
	return reply, s.Store.Trees(func(t *tree.Tx) error {
		d, err := t.Draft(op.GetVolume(), op.GetDraftStep().GetRef())
		reply.Savepoint, reply.Ranges, reply.Committed = d.GetSavepoint(), rangesOf(t, d.GetContent()), d.GetResult() != nil
		return err
	})
}

func rangesOf(t *tree.Tx, content uint64) (all []*api.ByteRange) {
	for span := range t.Spans(content, block.Extent{Length: block.MaxWritten}) {
		if n := len(all); n > 0 && wire.ToExtent(all[n-1]).End() == span.Offset {
			all[n-1].Length += span.Length
		} else {
			all = append(all, wire.FromExtent(span.Extent))
		}
	}
	return all
}

// addSaved is addExtents for a savepoint.
func (s *Service) addSaved(t *tree.Tx, r *api.ExtentsRequest, wanted block.Extent, reply *api.ExtentsReply) error {
	d, err := t.Draft(r.GetVolume(), r.GetDraft())
	if d.GetEnded() {
		return errs.Errorf(errs.Stale, "the file was committed meanwhile")
	}
	s.addExtents(t, d.GetContent(), wanted, reply)
	return err
}

// isDegraded reports whether a commit takes bytes from its savepoint that have lost too many replicas since.
func (s *Service) isDegraded(t *tree.Tx, op *api.TreeOp) bool {
	ref := op.GetCommit().GetRef()
	if ref.GetSaved() == 0 {
		return false
	}
	d, _ := t.Draft(op.GetVolume(), ref) // the commit gets the refusal
	durable := make(map[uint64]bool)
	for _, e := range op.GetCommit().GetExtents() {
		if !wire.ToSpan(e).IsSaved() {
			continue
		}
		for span := range t.Spans(d.GetContent(), block.Extent{Offset: e.GetSkip(), Length: e.GetLength()}) {
			if id := span.Segment; !durable[id] && !s.Upkeep.HasQuorum(id, t.Segment(id)) {
				return true
			}
			durable[span.Segment] = true
		}
	}
	return false
}

// expireDrafts frees what writers and expired sessions have left behind.
func (s *Service) expireDrafts(ctx context.Context) error {
	for {
		op := &api.TreePurge{}
		err := s.Store.Trees(func(t *tree.Tx) error {
			now := s.Clock.Now().UnixNano()
			op.Slots, op.Sessions = t.ExpiredSlots(now), t.OldSessions(now)
			return nil
		})
		if err != nil || len(op.GetSlots())+len(op.GetSessions()) == 0 {
			return err
		}
		if _, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_Purge{Purge: op}}); err != nil {
			return err
		}
	}
}
