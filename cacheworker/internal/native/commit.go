package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/wait"
	"millrace/ufs"
)

var errUncertain error = errs.E(errs.Unknown, "", "", errors.New("the worker was restarted during the commit, which may or may not have been made")).
	WithHint("check the file")

var errAlwaysUploaded error = errs.Errorf(errs.Busy, "the file was replaced %d times while its bytes were copied from the under-store", maxCopyUps).
	WithHint("repeat the change")

const (
	// maxCopyUps bounds those of one commit.
	maxCopyUps = 3
	// keepTimeout bounds the copy-up of a version that is only to be kept for recovery.
	keepTimeout = 10 * time.Second
	// waitPause is between two proposals that the leader puts off.
	waitPause = 50 * time.Millisecond
)

// outcome is how a draft has ended.
type outcome struct {
	entry    *api.Entry
	err      error
	staged   bool
	retained bool // it has not: the commit found no space, and may be tried again
}

// committing is one commit of a draft.
type committing struct {
	number uint64      // of the last change before it
	wanted *time.Timer // gives it up
	done   chan struct{}
	outcome
}

// commit begins the commit of a draft, unless it has begun, and waits a moment for its end.
func (s *Service) commit(ctx context.Context, r Request, data []byte) outcome {
	wanted := time.Until(time.UnixMilli(r.GetCommit().GetUntilMs()))
	if wanted <= 0 {
		return outcome{err: errPending} // a writer who is still there learns the time from the reply
	}
	d, err := s.find(ctx, r, r.GetNumber() == 0 && !r.isResumed())
	if err != nil {
		if o, ok := s.outcomes.Get(r.key()); ok {
			return o
		} else if errors.Is(err, errLost) && r.GetCommit().GetRepeated() {
			err = errUncertain
		}
		return outcome{err: err}
	}
	a, err := d.beginCommit(ctx, r, data, wanted)
	if err != nil {
		return outcome{err: err}
	}
	moment := time.NewTimer(min(answerWithin, wanted/4))
	defer moment.Stop()
	select {
	case <-a.done:
		return a.outcome
	case <-moment.C:
	case <-ctx.Done():
	}
	return outcome{err: errPending}
}

// beginCommit has the commit go on for as long as its writer wants it. data is its last write.
//
//nolint:contextcheck // the commit outlasts the request
func (d *draft) beginCommit(ctx context.Context, r Request, data []byte, wanted time.Duration) (*committing, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch a := d.commit; {
	case a != nil && a.number == r.GetNumber():
		a.wanted.Reset(wanted)
		return a, nil
	case d.ending || r.GetNumber() != d.number:
		return nil, errLost
	}
	err := d.explain(d.write(ctx, r, data))
	if err != nil && !d.outlasts(r, err) {
		if !errors.Is(err, errPending) && !endsOnlyAttempt(err) {
			d.s.meter.CountCommit(err, 0)
		}
		return nil, err
	}
	life, cancel := context.WithCancel(d.s.commits.Life)
	began := time.Now()
	a := &committing{number: d.number, wanted: time.AfterFunc(wanted, cancel), done: make(chan struct{}), err: err}
	d.ending = d.s.commits.Start(func() {
		defer close(a.done)
		defer cancel()
		defer a.wanted.Stop()
		if a.err == nil {
			a.entry, a.err = d.store(life, r)
			if a.err = d.explain(a.err); a.err != nil && life.Err() != nil { // the writer or this worker was paused
				a.err = attemptError{a.err}
			}
		}
		if !endsOnlyAttempt(a.err) { // else another worker will tell
			d.s.meter.CountCommit(a.err, time.Since(began))
		}
		if a.staged, a.retained = d.staging != nil, d.outlasts(r, a.err); a.retained {
			d.reopen()
		} else {
			d.end(&a.outcome)
		}
	})
	if !d.ending {
		a.wanted.Stop()
		return nil, replica.ErrStopping
	}
	d.commit = a
	return a, nil
}

// outlasts reports whether the draft stays after an error of its commit.
func (d *draft) outlasts(r Request, err error) bool {
	return r.GetCommit().GetRetain() && d.staging == nil && errors.Is(err, errs.NoSpace) && !endsOnlyAttempt(err)
}

// reopen takes changes again. The failed commit counts as one, so that a late copy of its request starts no other.
func (d *draft) reopen() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ending = false
	d.number++
}

// describe returns what the draft changes. A writer by path wants its base to be the file's
// version still, unless it only appends. One by inode is merged with others.
func (d *draft) describe(r Request) (*api.TreeCommit, error) {
	hash := fnv.New64a()
	hash.Write([]byte(r.GetId()))
	c := &api.TreeCommit{
		Inode: r.GetInode(), Cut: d.cut, Size: d.reach, BaseTag: r.GetTag(), Attr: r.GetCommit().GetAttr(), Headers: r.GetHeaders(),
		Draft: hash.Sum64(), Repeated: r.GetCommit().GetRepeated() && (d.number == 0 || r.isResumed()), Open: r.GetCommit().GetOpen(), Upload: r.GetCommit().GetUpload(),
		Edit: r.GetCommit().GetEdit(), Log: r.GetCommit().GetLog(), Unclosed: r.GetCommit().GetUnclosed(), Aside: r.GetCommit().GetAside(),
		Truncation: r.GetCommit().GetTruncation(), KeepOld: d.keepOld, Ref: d.ref(),
	}
	if d.committed { // the leader has the result
		return c, nil
	}
	strict := r.GetCommit().GetStrict()
	if r.GetAppend() {
		c.AppendFrom, c.Size = &r.BaseLength, max(d.reach, r.GetBaseLength())
	} else if c.Conditional = strict && (r.GetInode() == 0 || r.GetCommit().GetExclusive()); !strict || c.GetConditional() && r.GetBaseLength() == 0 {
		c.Cut = new(int64(0))
	}
	if d.staging != nil && d.staging.object != nil { // it has the base too, so it cannot be merged with what others have written
		c.Staged, c.Size, c.Conditional = d.staging.object, d.size(r), c.GetConditional() || c.Cut == nil && c.GetTruncation() == nil || c.GetCut() > 0
		c.Cut, c.AppendFrom, c.Open = new(int64(0)), nil, false
		return c, nil
	}
	if pieces := r.GetCommit().GetPieces(); len(pieces) > 0 {
		return c, d.arrange(c, pieces, r.GetBaseLength())
	}
	for _, part := range []block.Extent{{Length: c.GetAppendFrom()}, {Offset: c.GetAppendFrom(), Length: block.MaxWritten}} {
		for span := range d.batch.Within(part) {
			c.Extents = append(c.Extents, wire.FromSpan(span.Cut(part)))
		}
	}
	return c, nil
}

// arrange makes a file of pieces of the draft, each an offset and a length. It copies no byte.
func (d *draft) arrange(c *api.TreeCommit, pieces []int64, base int64) error {
	if base > 0 {
		return errs.E(errs.Unsupported, "", "", errors.New("a file of a tree that keeps its bytes cannot be made of pieces"))
	}
	c.Cut, c.AppendFrom, c.Size = new(int64(0)), nil, 0
	for ; len(pieces) >= 2; pieces = pieces[2:] {
		piece := block.Extent{Offset: pieces[0], Length: pieces[1]}
		if min(piece.Offset, piece.Length) < 0 || piece.Offset > d.reach-piece.Length || c.GetSize() > block.MaxWritten || len(c.GetExtents()) > maxSpans {
			return errs.E(errs.Invalid, "", "", fmt.Errorf("the piece %v is not within what was written, or the file gets too large", piece))
		}
		for span := range d.batch.Within(piece) {
			if span = span.Cut(piece); !span.IsEmpty() {
				span.Offset += c.GetSize() - piece.Offset
				c.Extents = append(c.Extents, wire.FromSpan(span))
			}
		}
		c.Size += piece.Length
	}
	return nil
}

// store enters the draft's bytes. The leader may want a copy-up first, or under write-back have the
// writer wait for uploads, or for a repair.
func (d *draft) store(ctx context.Context, r Request) (*api.Entry, error) {
	var waitingSince time.Time
	var gone error // why the last copy-up has found nothing to copy
	d.keepOld = r.GetCommit().GetOpen() && r.GetCommit().GetTruncation() != nil
	for copyUps := 0; ; {
		reply, err := d.propose(ctx, r)
		switch {
		case err != nil:
		case reply.GetFull(), reply.GetDegraded():
			waitingSince = cmp.Or(waitingSince, time.Now())
			err = d.s.putOff(ctx, reply, waitingSince)
		case reply.GetCopyUp() == nil:
			return reply.GetEntry(), nil
		case d.keepOld: // a log goes on without it
			d.keepOld = copyUps == 0 && d.s.copyUpToKeep(ctx, reply.GetCopyUp())
			copyUps++
		case !d.s.fits(reply.GetCopyUp()) && (copyUps == 0 || d.outgrow(r)): // a second answer says that the object is still there
			copyUps = max(copyUps, 1)
		case copyUps == maxCopyUps:
			err = cmp.Or(gone, errAlwaysUploaded)
		default:
			copyUps++
			// A version that is gone may have been replaced through the cluster, which the commit tells.
			if err, gone = d.s.CopyUp(ctx, reply.GetCopyUp()), nil; errors.Is(err, errs.Stale) {
				err, gone = nil, err
			}
		}
		if err != nil {
			return nil, err
		}
	}
}

// putOff returns nil when a commit that has waited since a time is to be proposed again.
func (s *Service) putOff(ctx context.Context, reply *api.TreeChangeReply, since time.Time) error {
	switch {
	case time.Since(since) < s.Node.Stall:
		return wait.For(ctx, waitPause)
	case reply.GetDegraded():
		return s.gaveUp(errors.New("too few workers are up that have the first bytes of the file"))
	}
	return errs.Errorf(errs.NoSpace, "the under-store's %s is reached, and uploads have freed no space within %v", ufs.OptionPendingLimit, s.Node.Stall).
		WithHint("see `millrace pending`")
}

// copyUpToKeep reports whether it has copied a version.
func (s *Service) copyUpToKeep(ctx context.Context, c *api.CopyUp) bool {
	ctx, cancel := context.WithTimeout(ctx, keepTimeout)
	defer cancel()
	var err error = errs.NoSpace
	if s.fits(c) {
		err = s.CopyUp(ctx, c)
	}
	if err != nil {
		s.Node.Log.WarnContext(ctx, "the old version of a file that is being rewritten is not kept for recovery", "path", string(c.GetVersion().GetPath()), "error", err)
	}
	return err == nil
}

// propose asks the leader once. Before that, bytes may have to be written again, and need space for it.
func (d *draft) propose(ctx context.Context, r Request) (*api.TreeChangeReply, error) {
	for ctx.Err() == nil {
		if err := d.finishStaging(ctx, r); err != nil {
			return nil, err
		}
		if copies, _ := ufs.ParseCopies(r.Mount.GetOptions()); copies == 1 && r.isResumed() && !d.reachesSaved(ctx) {
			return &api.TreeChangeReply{Degraded: true}, nil
		}
		var asked bool
		reply, err := d.s.commitBatch(ctx, d.batch, func() (*api.TreeCommitRequest, error) {
			c, err := d.describe(r)
			op := &api.TreeOp{Volume: d.volume, Fence: r.GetCommit().GetFence(), Holder: r.GetCommit().GetHolder(), Change: &api.TreeOp_Commit{Commit: c}}
			asked = true
			return &api.TreeCommitRequest{Op: op, Path: r.GetPath(), Rights: wire.FromRights(r.Rights), Subscriber: r.GetCommit().GetSubscriber()}, err
		})
		if asked && len(reply.GetRewrite()) == 0 || !errors.Is(err, errs.NoSpace) {
			return reply, err
		}
		if err := d.makeSpaceToCommit(ctx, r, err); err != nil {
			return nil, err
		}
	}
	return nil, ctx.Err()
}

func (d *draft) makeSpaceToCommit(ctx context.Context, r Request, full error) error {
	if d.shouldHandOver() {
		return d.handOver(ctx, full)
	}
	if d.shortage.isFutile(d.s.Node.Stall) {
		d.outgrow(r)
	}
	return d.s.awaitSpace(ctx, &d.shortage, r.Mount.GetWriteBack(), full)
}

// commitBatch has a quorum sync a batch, and then the leader enter it.
func (s *Service) commitBatch(ctx context.Context, b *replica.Batch, describe func() (*api.TreeCommitRequest, error)) (reply *api.TreeChangeReply, _ error) {
	err := b.Commit(ctx, func(synced []*api.TreeSynced) ([]uint64, error) {
		r, err := describe()
		if err != nil {
			return nil, err
		}
		r.GetOp().GetCommit().Synced, r.GetOp().GetCommit().Inline = synced, b.Inline()
		reply, err = s.propose(ctx, r)
		return reply.GetRewrite(), err
	})
	return reply, err
}

func (s *Service) propose(ctx context.Context, r *api.TreeCommitRequest) (reply *api.TreeChangeReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	err = s.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (_ bool, err error) {
		r.Op.Stamp = wire.FromStamp(stamp)
		reply, err = api.NewSegmentServiceClient(cc).Commit(ctx, r)
		return reply.GetExpired(), err
	})
	return reply, err
}
