package copier

import (
	"bytes"
	"context"
	"errors"
	"path"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/native"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	// commitTimeout is how long a commit goes on after it was last asked for.
	commitTimeout = 30 * time.Second
	// keepInterval is how often a draft is told that its writer is there, which may wait for bandwidth.
	keepInterval = 30 * time.Second
	// pendingPause is the time before a request that was answered as pending is repeated.
	pendingPause = 10 * time.Millisecond
)

// treeDraft writes a file as any writer by path does. The leader has authorized the job.
type treeDraft struct {
	f  *file
	id string
}

// writeToTree returns a ticket of the version that it has made.
func (f *file) writeToTree(ctx context.Context, d ufs.Draft, parts *parts) (*block.Ticket, error) {
	w := treeDraft{f: f, id: d.ID}
	defer w.do(context.WithoutCancel(ctx), &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD}, nil) //nolint:errcheck // it leaves a commit alone
	number, err := w.fill(ctx, parts)
	if err != nil {
		return nil, err
	}
	headers := map[string][]byte{labelHeader: []byte(d.ID)}
	for name, value := range d.Headers {
		headers[name] = []byte(value)
	}
	reply, err := w.do(ctx, &api.DraftRequest{
		Op: api.DraftOp_DRAFT_OP_COMMIT, Number: number, Headers: headers, Commit: &api.DraftCommit{Attr: wire.FromChange(d.Attr)},
	}, nil)
	if err != nil {
		return nil, err
	}
	return block.ParseTicket(reply.GetEntry().GetTicket())
}

// fill writes all but runs of zeros, which stay holes. It returns the number of its last request.
func (w treeDraft) fill(ctx context.Context, parts *parts) (number uint64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var keeper sync.WaitGroup
	defer keeper.Wait()
	defer cancel()
	keeper.Go(func() {
		for wait.For(ctx, keepInterval) == nil {
			_, _ = w.do(ctx, &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_KEEP}, nil) // the next write tells
		}
	})
	change := func(op api.DraftOp, offset int64, data []byte) {
		number++
		_, err = w.do(ctx, &api.DraftRequest{Op: op, Number: number, Offset: offset}, data)
	}
	change(api.DraftOp_DRAFT_OP_TRUNCATE, w.f.size, nil)
	for i := 0; i < parts.count && err == nil; i++ {
		var p *part
		if p, err = parts.next(); err != nil {
			break
		}
		for at := 0; at < len(p.data) && err == nil; at += blockio.MaxWriteData {
			if chunk := p.data[at:min(at+blockio.MaxWriteData, len(p.data))]; !isZero(chunk) {
				change(api.DraftOp_DRAFT_OP_WRITE, p.offset+int64(at), chunk)
			}
		}
		parts.sent(p)
	}
	return number, err
}

func isZero(p []byte) bool { return p[0] == 0 && bytes.Equal(p[1:], p[:len(p)-1]) }

// do repeats a request while it is pending.
func (w treeDraft) do(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	m, below := w.f.to, string(w.f.target.GetPath())
	r.Id, r.MountId, r.Path = w.id, m.GetId(), []byte(path.Join(string(m.GetPath()), below))
	for {
		if r.GetCommit() != nil {
			r = proto.CloneOf(r) // a commit that has begun still reads the one before
			r.Commit.UntilMs = time.Now().Add(commitTimeout).UnixMilli()
		}
		reply, err := w.f.s.cfg.Tree.Do(ctx, native.Request{DraftRequest: r, Mount: m, Below: below, Rights: w.rights()}, data)
		switch {
		case err != nil:
			return nil, err
		case len(reply.GetFailure()) > 0:
			return nil, errs.E(errs.Kind(reply.GetKind()), "write", string(r.GetPath()), errors.New(string(reply.GetFailure())))
		case !reply.GetPending():
			return reply, nil
		}
		if err := wait.For(ctx, pendingPause); err != nil {
			return nil, err
		}
	}
}

func (w treeDraft) rights() access.Rights {
	r := access.All("copy job")
	r.Account = access.DecodeAccount(w.f.target.GetAccount())
	return r
}
