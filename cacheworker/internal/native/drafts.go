package native

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cacheworker/writes"
	"millrace/durable/replica"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

const (
	maxOutcomes = 1 << 14 // that are remembered for a writer who asks again
	// answerWithin is how long a request waits before it is answered as pending.
	answerWithin = time.Second
	// idleDraft is for how long a draft outlasts the last word of its writer.
	idleDraft = 2 * time.Minute
)

var (
	errPending       = replica.ErrPending
	errLost    error = errs.E(errs.Unavailable, "", "", errors.New("the worker has lost what was written since the last close or fsync: it was restarted, or had not heard of the writer for minutes")).
			WithHint("write the file again")
)

// Request is what a writer asks.
type Request struct {
	*api.DraftRequest

	Mount  *api.UFSMount
	Below  string        // the path below the mount
	Rights access.Rights // of the writer
}

func (r Request) isResumed() bool { return r.GetRef().GetAttempt() > 0 }

// key tells the attempts of a draft apart, each of which is a draft of its own here.
func (r Request) key() string {
	if !r.isResumed() {
		return r.GetId()
	}
	return fmt.Sprint(r.GetId(), "a", r.GetRef().GetAttempt())
}

// Do answers a request whose sender may write to its path. A failure that is final is in the
// reply; after an error the request may be repeated.
func (s *Service) Do(ctx context.Context, r Request, data []byte) (*api.DraftReply, error) {
	if err := writes.CheckBounds(r.DraftRequest, data); err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	reply := &api.DraftReply{}
	switch err := s.do(ctx, r, data, reply); {
	case err == nil:
	case errors.Is(err, errPending):
		reply.Pending = true
	case s.commits.Life.Err() != nil:
		return nil, replica.ErrStopping
	case ctx.Err() != nil:
		return nil, err
	default:
		failure := writes.Failure(err)
		failure.Retained, failure.Lost = reply.GetRetained(), endsOnlyAttempt(err)
		return failure, nil
	}
	reply.NowMs = time.Now().UnixMilli()
	return reply, nil
}

func (s *Service) do(ctx context.Context, r Request, data []byte, reply *api.DraftReply) (err error) {
	var d *draft
	switch r.GetOp() {
	case api.DraftOp_DRAFT_OP_WRITE, api.DraftOp_DRAFT_OP_TRUNCATE:
		d, err = s.change(ctx, r, data)
	case api.DraftOp_DRAFT_OP_READ:
		reply.Data = make([]byte, r.GetLength())
		if r.GetNumber() == 0 {
			d = s.newDraft(r)
		} else if d, err = s.find(ctx, r, false); err != nil {
			return err
		}
		err = d.read(ctx, r, reply.GetData())
	case api.DraftOp_DRAFT_OP_COMMIT:
		o := s.commit(ctx, r, data)
		reply.Entry, reply.Outgrown, reply.Retained, err = o.entry, o.staged, o.retained, o.err
	case api.DraftOp_DRAFT_OP_SAVE:
		if d, err = s.find(ctx, r, false); err == nil {
			err = d.save(ctx, r)
		}
	case api.DraftOp_DRAFT_OP_KEEP:
		if d, err = s.find(ctx, r, false); err == nil {
			err = d.keep(ctx, r)
		}
	case api.DraftOp_DRAFT_OP_RESUME:
		err = s.resume(ctx, r, reply)
	case api.DraftOp_DRAFT_OP_DISCARD:
		err = s.discard(ctx, r)
	default:
		err = errs.E(errs.Unsupported, "", "", fmt.Errorf("an under-store that is native or has write=back knows no %v", r.GetOp()))
	}
	if d != nil {
		reply.Outgrown, reply.Resumable, reply.Saved = d.outgrown.Load(), d.isResumable(), d.saved.number.Load()
	}
	return err
}

func (s *Service) change(ctx context.Context, r Request, data []byte) (*draft, error) {
	first := r.GetNumber() == 1 && !r.isResumed()
	d, err := s.find(ctx, r, first)
	if err == nil {
		err = d.change(ctx, r, data)
	}
	return d, err
}

func (s *Service) discard(ctx context.Context, r Request) error {
	d, err := s.find(ctx, r, true) // so that a request which it overtook finds it ended
	if err == nil {
		d.discard()
	}
	if r.GetSave() {
		s.newDraft(r).tell(ctx, api.TreeDraftStep_KIND_DISCARD, 0) // else it expires
	}
	return err
}

// Has reports whether a draft is here, or has ended here.
func (s *Service) Has(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drafts[id] != nil || s.outcomes.Contains(id)
}

// Drafts counts those that have not ended.
func (s *Service) Drafts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.drafts)
}

// writing returns the volumes that have drafts. The leader does not remove their trees.
func (s *Service) writing() (volumes []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.drafts {
		if !slices.Contains(volumes, d.volume) {
			volumes = append(volumes, d.volume)
		}
	}
	return volumes
}

// find returns a draft that has not ended, and notes that its writer is there.
func (s *Service) find(ctx context.Context, r Request, create bool) (*draft, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d, user := s.drafts[r.key()], fairshare.UserIn(ctx)
	switch {
	case s.commits.Life.Err() != nil:
		return nil, replica.ErrStopping
	case d != nil && d.volume == r.Mount.GetId():
	case d != nil || !create || s.outcomes.Contains(r.key()):
		return nil, errLost
	case !s.slots.TryAcquire(user):
		return nil, writes.TooManyDrafts(user, s.slots.Held(user))
	default:
		d = s.newDraft(r)
		d.user, s.drafts[d.id] = user, d
	}
	d.heard = time.Now()
	d.heardIn.Store(s.session.Current())
	return d, nil
}

// dropIdle discards the drafts whose writers have been silent for a time. The savepoints of mounts stay until they expire.
func (s *Service) dropIdle(ctx context.Context, after time.Duration) {
	s.mu.Lock()
	idle := slices.DeleteFunc(slices.Collect(maps.Values(s.drafts)), func(d *draft) bool { return time.Since(d.heard) < after })
	s.mu.Unlock()
	for _, d := range idle {
		if d.discard() && d.byPath && ctx.Err() == nil {
			d.tell(ctx, api.TreeDraftStep_KIND_DISCARD, d.heardIn.Load()) // unless it is this worker that was cut off
		}
	}
}
