package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/client/internal/route"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/retry"
	"millrace/internal/wait"
)

const (
	// tellFor bounds a request whose failure harms nobody.
	tellFor = 3 * time.Second
	// replyFixed bounds a DraftReply, beside its data and paths.
	replyFixed = 8 << 10
	// minWorkerTimeout is for how long a writer waits for its worker, whatever RetryFor says.
	minWorkerTimeout = 2 * time.Second
	// watchEvery is how often a request that waits looks at the state of its worker.
	watchEvery = 500 * time.Millisecond
)

var errLeft error = errs.Errorf(errs.Unavailable, "the worker drains, its disk is out of service, or the masters do not hear of it")

// draft is what a Writer has on one worker between two commits.
type draft struct {
	c       *Client
	id      string
	mount   uint64
	path    string // at its beginning
	slot    slot
	attempt uint64
	// worker is chosen for good when a request may have reached it.
	worker atomic.Pointer[block.WorkerID]
	// commitSent says that a commit may have reached it.
	commitSent bool
	// silent says that the last request has got no answer.
	silent bool
	// unreachable says that it was given up for not answering.
	unreachable atomic.Bool
	outgrown    *atomic.Bool // its writer's; nil without one
	record      *ledger.Slot // likewise
}

// request returns the writer's draft, and a request about it.
func (w *Writer) request(op api.DraftOp) (*failover, *api.DraftRequest) {
	d := w.draft.Load()
	if d == nil {
		d = w.newFailover()
		w.draft.Store(d)
	}
	r := &api.DraftRequest{
		Op: op, Id: d.current.Load().id, MountId: w.mount, Inode: w.inode, Path: []byte(w.path), Number: w.number, BaseLength: w.baseLength,
		Hold: w.o.Pieces || w.nameless, SinglePut: w.o.SinglePut, Headers: make(map[string][]byte), Recover: w.o.Recover && !w.nameless,
		Append: w.appended && !w.edited && w.depends && !w.o.Exclusive && w.o.IfVersion == "", Through: w.o.Through,
		Account: access.AccountIn(w.life).Encode(), User: w.user,
	}
	if r.GetRecover() {
		r.Attr = wire.FromChange(w.attr)
	}
	if e := w.Entry(); e != nil {
		r.Tag = []byte(e.Tag)
	}
	for name, value := range w.o.Headers {
		r.Headers[name] = []byte(value)
	}
	return d, r
}

// endDraft follows the commit of the writer's draft, or its discarding.
func (w *Writer) endDraft() {
	if f := w.draft.Swap(nil); f != nil {
		f.end()
	}
}

func (c *Client) workerTimeout() time.Duration {
	return max(c.cfg.RetryFor.Std(), c.cfg.WriteRetryFor.Std(), minWorkerTimeout)
}

func (d *draft) ref(saved uint64) *api.DraftRef {
	return &api.DraftRef{Slot: d.slot.id, Sequence: d.slot.sequence, Attempt: d.attempt, Saved: saved}
}

// ask repeats a request until it is done, has failed for good, or the worker has not
// answered for Config.RetryFor.
func (d *draft) ask(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	reply, _, err := d.askOrMove(ctx, r, data, mobility{})
	return reply, err
}

// mobility says when a draft takes another worker.
type mobility struct {
	failsOver bool // when a request fails
	leaves    bool // when its own drains or is silent
}

// askOrMove is ask. For a draft that has some mobility, it returns at the first error that a failover may mend.
func (d *draft) askOrMove(ctx context.Context, r *api.DraftRequest, data []byte, m mobility) (_ *api.DraftReply, moves bool, _ error) {
	timeout := d.c.workerTimeout()
	var backoff retry.Backoff
	d.unreachable.Store(false)
	for until := time.Now().Add(timeout); ; {
		// The worker gives a commit up before this client does.
		reply, err := d.try(ctx, r, data, limits{until, until.Add(-timeout / 4), m.leaves})
		if reply.GetOutgrown() && d.outgrown != nil {
			d.outgrown.Store(true)
		}
		if d.silent = err != nil; d.silent && r.GetCommit() != nil {
			r.Commit.Repeated = r.GetCommit().GetRepeated() || d.commitSent
		}
		switch {
		case err == nil && !reply.GetPending():
			return reply, m.failsOver && reply.GetLost(), failureOf(reply)
		case err != nil && !route.Retryable(err):
			return reply, false, err
		case m.failsOver && ctx.Err() == nil && d.shouldMove(m, err, until):
			return nil, true, cmp.Or(err, errLeft)
		case err == nil:
			until = time.Now().Add(timeout)
		case !backoff.Wait(ctx, nil):
			return nil, false, ctx.Err()
		case time.Now().After(until):
			return nil, false, d.giveUp(err)
		}
	}
}

// shouldMove follows a request that has failed, or for nil is pending.
func (d *draft) shouldMove(m mobility, err error, until time.Time) bool {
	switch at := d.worker.Load(); {
	case at == nil:
		return false
	case err == nil, errors.Is(err, errs.Busy), errors.Is(err, errs.Throttled):
		return m.leaves && d.c.router.ShouldLeave(*at)
	default:
		return time.Now().Before(until) || d.c.router.HasOther(*at)
	}
}

func failureOf(reply *api.DraftReply) error {
	if len(reply.GetFailure()) == 0 {
		return nil
	}
	return errs.E(errs.Kind(min(reply.GetKind(), math.MaxUint16)), "", "", errors.New(string(reply.GetFailure())))
}

func (d *draft) giveUp(why error) error {
	d.unreachable.Store(true)
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("the worker that takes the file has not answered for %v: %w", d.c.workerTimeout(), why))
}

// tell sends a request once, if a worker may have the draft. It is false if that has not answered, which does
// little harm: a draft outlasts many KEEPs, and expires without a DISCARD.
func (d *draft) tell(ctx context.Context, op api.DraftOp, save bool) bool {
	return d.worker.Load() == nil || d.notify(ctx, op, save) == nil
}

// notify sends a request without data once.
func (d *draft) notify(ctx context.Context, op api.DraftOp, save bool) error {
	r := &api.DraftRequest{Op: op, Id: d.id, MountId: d.mount, Path: []byte(d.path), Ref: d.ref(0), Save: save}
	_, err := d.try(ctx, r, nil, within(tellFor))
	return err
}

// limits say how long the answer to a request is waited for.
type limits struct {
	until  time.Time
	wanted time.Time // of a commit: until when the worker is to try
	leaves bool      // only until the draft should leave its worker
}

func within(d time.Duration) limits { return limits{until: time.Now().Add(d)} }

// try sends a request once.
func (d *draft) try(ctx context.Context, r *api.DraftRequest, data []byte, l limits) (*api.DraftReply, error) {
	ctx, cancel := context.WithDeadline(ctx, l.until)
	defer cancel()
	x, err := d.findWorker(ctx)
	if err != nil {
		return nil, err
	}
	if l.leaves {
		var stop func()
		ctx, stop = wait.While(ctx, watchEvery, func() bool { return !d.c.router.ShouldLeave(x.ID()) })
		defer stop()
	}
	if r.GetCommit() != nil {
		r.Commit.UntilMs = x.ClockAt(l.wanted)
	}
	head, err := proto.Marshal(r)
	if err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	if r.GetCommit() != nil && r.GetRecover() && d.record != nil {
		ledger.Put(d.c.crash.ledger.Load(), d.record, commitRecord{x.ID(), head})
	}
	reply := &api.DraftReply{}
	err = d.c.router.Write(ctx, x, d.id[0], func(write route.WriteFunc) error {
		if r.GetOp() != api.DraftOp_DRAFT_OP_READ {
			d.worker.Store(new(x.ID()))
		}
		if r.GetCommit() != nil {
			d.commitSent = true
		}
		answer, err := write(ctx, head, data, make([]byte, replyFixed+2*len(r.GetPath())+int(r.GetLength())))
		if err != nil {
			return err
		}
		return proto.Unmarshal(answer, reply)
	})
	if err == nil {
		x.SawClock(reply.GetNowMs())
	}
	return reply, err
}

// findWorker returns the draft's worker. A new draft goes to the worker of this host, or else
// to one chosen by the path, so that the next draft of the file finds its base cached.
func (d *draft) findWorker(ctx context.Context) (*route.Worker, error) {
	if id := d.worker.Load(); id != nil {
		return d.c.router.Worker(ctx, *id)
	}
	return d.c.router.WorkerToWrite(ctx, d.placedBy())
}

func (d *draft) placedBy() block.FileID { return block.DeriveFileID(d.mount, d.path, "", 0, 0) }
