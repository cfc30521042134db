package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"path"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/longcall"
	"millrace/internal/ufskind"
)

// subtreeTimeout is how long a call that walks a tree may go without progress. Masters of earlier
// releases report none.
const subtreeTimeout = 15 * time.Minute

// clean checks a namespace path.
func clean(op, p string) (string, error) {
	if p == "" || p[0] != '/' {
		return "", errs.E(errs.Invalid, op, p, errors.New("a path of the namespace begins with /"))
	}
	return path.Clean(p), nil
}

// notFound is errs.NotFound with how long that answer may be reused.
type notFound struct {
	error
	until time.Time
}

func (e *notFound) Unwrap() error { return e.error }

// NotFound returns errs.NotFound as an answer that may be used until then.
func NotFound(until time.Time) error { return &notFound{errs.NotFound, until} }

// NotFoundUntil returns until when the answer that a name does not exist may
// be used without asking again; the zero time if it must not be.
func NotFoundUntil(err error) time.Time {
	if nf, ok := errors.AsType[*notFound](err); ok {
		return nf.until
	}
	return time.Time{}
}

// lookTimeout bounds one attempt to have a master look at an under-store: a program
// that gives its keys may take a minute, before the under-store is even asked.
func (c *Client) lookTimeout() time.Duration { return c.cfg.CallTimeout.Std() + 80*time.Second }

// Stat describes a path. It is errs.NotFound if nothing is there.
func (c *Client) Stat(ctx context.Context, p string, o StatOptions) (*Entry, error) {
	p, err := clean("stat", p)
	if err != nil {
		return nil, err
	}
	var e *Entry
	look := o.Fresh || c.entries.stale.Contains(p)
	err = c.masters.CallFor(ctx, c.lookTimeout(), "stat", p, func(ctx context.Context, cc *grpc.ClientConn) error {
		asked := time.Now()
		reply, err := api.NewNamespaceServiceClient(cc).Stat(ctx, &api.StatRequest{
			Path: []byte(p), WithTicket: o.WithTicket, WithCached: o.WithCached, SeenIndex: c.masters.SeenIndex(), Look: look,
			ConfirmMissing: o.ConfirmMissing, Subscriber: c.invalidations.subscriber,
		})
		if err != nil {
			return err
		}
		c.masters.SawIndex(reply.GetAppliedIndex())
		if look {
			c.entries.stale.Remove(p)
		}
		if reply.GetEntry() == nil {
			return NotFound(validUntil(asked, reply.GetValidMs()))
		}
		if e, err = entryOf(reply.GetEntry(), reply.GetValidMs(), asked); err == nil {
			e.CompleteUntil = validUntil(asked, reply.GetNamedMs())
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return e, nil
}

// List streams what is at a path, in bounded memory. It yields an error once
// and ends. A list that is cut by a change of the leader is resumed.
func (c *Client) List(ctx context.Context, p string, o ListOptions) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		p, err := clean("list", p)
		if err == nil {
			err = o.check(p)
		}
		if err != nil {
			yield(nil, err)
			return
		}
		l := lister{c: c, path: p, o: o}
		defer l.close()
		for {
			e, err := l.next(ctx)
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				yield(nil, errs.WrapOnce(err, "list", p))
				return
			}
			if !yield(e, nil) {
				return
			}
		}
	}
}

// lister reads one listing over as many streams as it takes.
type lister struct {
	c    *Client
	path string
	o    ListOptions

	stream grpc.ServerStreamingClient[api.ListReply]
	cancel context.CancelFunc
	idle   *time.Timer // cuts a stream on which nothing comes
	asked  time.Time

	batch    []*api.Entry
	valid    int64
	complete int64
	partial  bool   // see ListOptions.Prefetch
	filtered bool   // the masters leave out the names that this client may not see
	given    int    // entries that were yielded
	resume   string // the last of them, a directory with a slash
	// Of a listing that cannot start after a name: those that were yielded, and those that were left out.
	names, leftOutNames givenNames

	leftOut     []*api.LeftOut // of the batch
	passed      int            // entries of the batch that came before
	told        int            // names that the caller was told of since the last entry
	skipLeftOut int            // names of a new stream that the caller was told of before
}

func (l *lister) next(ctx context.Context) (*Entry, error) {
	if l.o.Limit > 0 && l.given == l.o.Limit {
		return nil, io.EOF
	}
	for {
		for l.tell(); len(l.batch) > 0; l.tell() {
			first := l.batch[0]
			l.batch = l.batch[1:]
			l.passed++
			e, err := entryOf(first, l.valid, l.asked)
			if err != nil {
				return nil, err
			}
			key := e.Path
			if e.Dir {
				key += "/"
			}
			if l.restarts() {
				if isNew, err := l.names.add(key); err != nil {
					return nil, err
				} else if !isNew {
					continue
				}
			}
			l.c.entries.reconcile(e)
			if e.CompleteUntil = validUntil(l.asked, l.complete); e.CompleteUntil.IsZero() && e.ValidUntil.IsZero() {
				e.CompleteUntil = validUntil(l.asked, l.valid) // of a file in a write-back tree, the name is valid
			}
			if l.given == 0 {
				l.filtered = l.c.router.Denies(ctx, l.path)
			}
			if l.filtered || l.partial { // a name that it lacks may exist
				e.CompleteUntil = l.asked
			}
			l.given++
			l.resume, l.told = key, 0
			return e, nil
		}
		if err := l.receive(ctx); err != nil {
			return nil, err
		}
	}
}

// restarts reports whether a new stream begins at the start of the directory.
func (l *lister) restarts() bool { return !l.o.Recursive && !l.o.inPart() }

// tell tells the caller of the names that were left out before the next entry.
func (l *lister) tell() {
	for len(l.leftOut) > 0 && int(l.leftOut[0].GetBefore()) <= l.passed {
		o := l.leftOut[0]
		l.leftOut = l.leftOut[1:]
		if l.restarts() {
			if isNew, err := l.leftOutNames.add(string(o.GetPath())); !isNew && err == nil { // telling twice does no harm
				continue
			}
		} else if l.skipLeftOut > 0 {
			l.skipLeftOut--
			continue
		}
		l.told++
		l.o.LeftOut(leftOutOf(o))
	}
}

// receive gets the next batch, from a new stream if need be.
func (l *lister) receive(ctx context.Context) error {
	if l.stream != nil {
		reply, err := l.recv(l.c.cfg.CallTimeout.Std())
		switch errs.KindOf(err) {
		case errs.Unavailable, errs.NotLeader, errs.Timeout, errs.Canceled:
			if ctx.Err() != nil {
				return err
			}
			l.close()
		default:
			if err != nil {
				return err
			}
			l.take(reply)
			return nil
		}
	}
	_ = l.leftOutNames.restart() // see tell
	if err := l.names.restart(); err != nil {
		return err
	}
	return l.c.masters.Retry(ctx, leader.Always, func(attempt context.Context, cc *grpc.ClientConn) error {
		reply, err := l.open(ctx, attempt, cc)
		if errors.Is(err, io.EOF) {
			return nil // nothing there; recv says so again
		}
		if err != nil {
			l.close()
			return err
		}
		l.take(reply)
		return nil
	})
}

// open starts a stream behind what was yielded, and receives its first batch
// before the attempt ends. The stream itself lives until ctx ends.
func (l *lister) open(ctx, attempt context.Context, cc *grpc.ClientConn) (*api.ListReply, error) {
	l.close()
	ctx, l.cancel = context.WithCancel(ctx)
	defer context.AfterFunc(attempt, l.cancel)()
	l.idle = time.AfterFunc(l.c.cfg.CallTimeout.Std(), l.cancel)
	l.asked = time.Now()
	req := &api.ListRequest{
		Path: []byte(l.path), Recursive: l.o.Recursive, WithTickets: l.o.WithTickets, WithCached: l.o.WithCached,
		SeenIndex: l.c.masters.SeenIndex(), StartAfter: []byte(l.o.After), WithLeftOut: l.o.LeftOut != nil,
		Markers: l.o.Markers, Coherent: l.o.Coherent, Subscriber: l.c.invalidations.subscriber,
	}
	l.skipLeftOut = l.told
	switch {
	case l.o.inPart():
		after := cmp.Or(l.resume, l.o.After)
		req.Part = &api.ListPart{Prefix: []byte(l.o.Prefix), After: []byte(after), Limit: int64(max(l.o.Limit-l.given, 0))}
		req.StartAfter = nil
	case l.given == 0:
		req.Prefetch = int64(l.o.Prefetch)
	case l.o.Recursive:
		req.StartAfter = []byte(l.resume)
	}
	stream, err := api.NewNamespaceServiceClient(cc).List(ctx, req)
	if err != nil {
		return nil, err
	}
	l.stream = stream
	return l.recv(l.c.lookTimeout())
}

// recv returns the next batch, if one comes in time.
func (l *lister) recv(within time.Duration) (*api.ListReply, error) {
	l.idle.Reset(within)
	reply, err := l.stream.Recv()
	if !l.idle.Stop() && err != nil {
		return nil, errs.E(errs.Timeout, "", "", fmt.Errorf("nothing came for %v: %w", within, err))
	}
	return reply, err
}

func (l *lister) take(r *api.ListReply) {
	l.partial = l.partial || r.GetIncomplete()
	l.c.masters.SawIndex(r.GetAppliedIndex())
	l.batch, l.valid, l.complete = r.GetEntries(), r.GetValidMs(), r.GetCompleteMs()
	l.passed = 0
	if l.o.LeftOut != nil {
		l.leftOut = r.GetLeftOut()
	}
}

func (l *lister) close() {
	if l.cancel != nil {
		l.idle.Stop()
		l.cancel()
	}
	l.stream, l.cancel, l.batch, l.leftOut = nil, nil, nil, nil
}

// Locate says which blocks of a file are cached, and where.
func (c *Client) Locate(ctx context.Context, p string) (*Entry, []BlockLocation, error) {
	p, err := clean("locate", p)
	if err != nil {
		return nil, nil, err
	}
	var e *Entry
	var blocks []BlockLocation
	err = c.masters.CallFor(ctx, c.lookTimeout(), "locate", p, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewNamespaceServiceClient(cc).Locate(ctx, &api.LocateRequest{Path: []byte(p)})
		if err != nil {
			return err
		}
		if e, err = entryOf(reply.GetEntry(), 0, time.Now()); err != nil {
			return err
		}
		blocks = make([]BlockLocation, 0, len(reply.GetBlocks()))
		for _, b := range reply.GetBlocks() {
			l := BlockLocation{Index: b.GetIndex(), CachedBytes: b.GetCachedBytes(), Workers: b.GetWorkers()}
			if l.Workers == nil {
				l.Workers = []string{}
			}
			blocks = append(blocks, l)
		}
		return nil
	})
	return e, blocks, err
}

// Usage sums what is at and below a path. What cannot be listed is its error.
func (c *Client) Usage(ctx context.Context, p string) (Usage, error) {
	return c.UsageWith(ctx, p, UsageOptions{})
}

// UsageWith sums what is at and below a path, also where a part of it cannot be
// listed.
func (c *Client) UsageWith(ctx context.Context, p string, o UsageOptions) (Usage, error) {
	p, err := clean("usage", p)
	if err != nil {
		return Usage{}, err
	}
	var u Usage
	var leftOut []*api.LeftOut
	request := &api.UsageRequest{Path: []byte(p), WithLeftOut: o.LeftOut != nil, MaxFiles: o.MaxFiles}
	err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewNamespaceServiceClient(longcall.Conn(cc, subtreeTimeout)).Usage(ctx, request)
		if err != nil {
			return err
		}
		u = Usage{
			Path: p, Files: reply.GetFiles(), Bytes: reply.GetBytes(), CachedBytes: reply.GetCachedBytes(),
			CopyBytes: reply.GetCopyBytes(), Partial: reply.GetPartial(), Truncated: reply.GetTruncated(),
			LeftOut: reply.GetLeftOutUnsupported(), Failed: reply.GetLeftOutFailed(),
		}
		leftOut = reply.GetLeftOut()
		return nil
	})
	for _, name := range leftOut {
		o.LeftOut(leftOutOf(name))
	}
	return u, errs.Wrap(err, "usage", p)
}

// Free drops the cached pages at and below a path from every live worker. It takes as long as
// they make progress, and stops when ctx ends. It is not repeated when its outcome is unknown.
//
// Only an administrator of the path drops pinned data. For others, Free drops the rest and
// returns ErrPermission if there is any.
func (c *Client) Free(ctx context.Context, p string) (Freed, error) {
	p, err := clean("free", p)
	if err != nil {
		return Freed{}, err
	}
	var out Freed
	err = c.masters.Retry(ctx, leader.IfRefused, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewNamespaceServiceClient(longcall.Conn(cc, subtreeTimeout)).Free(ctx, &api.FreeRequest{Path: []byte(p)})
		if err != nil {
			return err
		}
		out = Freed{Path: p, Files: reply.GetFiles(), Bytes: reply.GetFreedBytes()}
		return nil
	})
	return out, errs.Wrap(err, "free", p)
}

// AddUFS binds a path of the namespace to an under-store.
func (c *Client) AddUFS(ctx context.Context, p, uri string, options map[string]string) (UFSMount, error) {
	p, err := clean("add under-store", p)
	if err != nil {
		return UFSMount{}, err
	}
	if uri, err = ufskind.Canonical(uri); err != nil {
		return UFSMount{}, errs.Wrap(err, "add under-store", p)
	}
	var out UFSMount
	req := &api.AddUFSRequest{Path: []byte(p), Uri: uri, Options: options, IdempotencyKey: rand.Text()}
	err = c.masters.CallLong(ctx, c.lookTimeout(), "add under-store", p, func(ctx context.Context, cc grpc.ClientConnInterface) error {
		reply, err := api.NewUFSServiceClient(cc).AddUFS(ctx, req)
		if err == nil {
			out = mountOf(reply.GetMount())
			out.Warnings = reply.GetWarnings()
		}
		return err
	})
	return out, err
}

// ListUFS returns the under-store mounts.
func (c *Client) ListUFS(ctx context.Context) ([]UFSMount, error) {
	var out []UFSMount
	err := c.masters.Call(ctx, "list under-stores", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewUFSServiceClient(cc).ListUFS(ctx, &api.ListUFSRequest{})
		if err == nil {
			out = mountsOf(reply.GetMounts())
		}
		return err
	})
	return out, err
}

// Status tells the state of the cluster.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	var out *Status
	err := c.masters.Call(ctx, "status", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewClusterServiceClient(cc).Status(ctx, &api.StatusRequest{})
		if err == nil {
			out = statusOf(reply)
		}
		return err
	})
	return out, err
}
