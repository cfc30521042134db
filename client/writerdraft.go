package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/client/internal/retry"
	"millrace/client/internal/route"
	"millrace/internal/access"
	"millrace/internal/errs"
)

const (
	// tellFor bounds a request whose failure harms nobody.
	tellFor = 3 * time.Second
	// replyFixed bounds a DraftReply, beside its data and paths.
	replyFixed = 8 << 10
	// minWorkerTimeout is for how long a writer waits for its worker, whatever RetryFor says.
	minWorkerTimeout = 2 * time.Second
)

// draft is what a Writer has on a worker between two commits.
type draft struct {
	c     *Client
	id    string
	mount uint64
	path  string // at its beginning
	// worker is chosen for good when a request may have reached it.
	worker atomic.Pointer[block.WorkerID]
	// commitSent says that a commit may have reached it.
	commitSent bool
	// unreachable says that it was given up for not answering.
	unreachable atomic.Bool
	outgrown    *atomic.Bool // its writer's; nil without one
}

// request returns the writer's draft, and a request about it.
func (w *Writer) request(op api.DraftOp) (*draft, *api.DraftRequest) {
	d := w.draft.Load()
	if d == nil {
		d = &draft{c: w.c, id: rand.Text(), mount: w.mount, path: w.path, outgrown: &w.outgrown}
		w.draft.Store(d)
	}
	r := &api.DraftRequest{
		Op: op, Id: d.id, MountId: w.mount, Inode: w.inode, Path: []byte(w.path), Number: w.number, BaseLength: w.baseLength,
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

// ask repeats a request until it is done, has failed for good, or the worker has not
// answered for Config.RetryFor.
func (d *draft) ask(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	timeout := max(d.c.cfg.RetryFor.Std(), minWorkerTimeout)
	var backoff retry.Backoff
	for until := time.Now().Add(timeout); ; {
		// The worker gives a commit up before this client does.
		reply, err := d.try(ctx, r, data, until, until.Add(-timeout/4))
		if reply.GetOutgrown() && d.outgrown != nil {
			d.outgrown.Store(true)
		}
		if r.GetCommit() != nil && err != nil {
			r.Commit.Repeated = d.commitSent
		}
		switch {
		case err == nil && reply.GetPending():
			until = time.Now().Add(timeout)
		case err == nil && len(reply.GetFailure()) > 0:
			return reply, errs.E(errs.Kind(min(reply.GetKind(), math.MaxUint16)), "", "", errors.New(string(reply.GetFailure())))
		case err == nil, !route.Retryable(err):
			return reply, err
		case !backoff.Wait(ctx, nil):
			return nil, ctx.Err()
		case time.Now().After(until):
			d.unreachable.Store(true)
			return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("the worker that takes the file has not answered for %v: %w", timeout, err))
		}
	}
}

// tell sends a request once, if a worker may have the draft.
func (d *draft) tell(ctx context.Context, op api.DraftOp) {
	if d.worker.Load() != nil {
		r := &api.DraftRequest{Op: op, Id: d.id, MountId: d.mount, Path: []byte(d.path)}
		_, _ = d.try(ctx, r, nil, time.Now().Add(tellFor), time.Time{}) // a draft outlasts many KEEPs, and expires without a DISCARD
	}
}

// discard has the worker drop the draft, also after the end of ctx.
func (d *draft) discard(ctx context.Context) {
	d.tell(context.WithoutCancel(ctx), api.DraftOp_DRAFT_OP_DISCARD)
}

// try sends a request once, and waits for its answer until a time. A commit is wanted
// until another.
func (d *draft) try(ctx context.Context, r *api.DraftRequest, data []byte, until, wanted time.Time) (*api.DraftReply, error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	x, err := d.findWorker(ctx)
	if err != nil {
		return nil, err
	}
	if r.GetCommit() != nil {
		r.Commit.UntilMs = x.ClockAt(wanted)
	}
	head, err := proto.Marshal(r)
	if err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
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
	return d.c.router.WorkerToWrite(ctx, block.DeriveFileID(d.mount, d.path, "", 0, 0))
}
