package simulation

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/wait"
)

// keepalive is after how long gRPC gives up a silent peer; see internal/rpcconn.
const keepalive = 13 * time.Second

var (
	errBroken   error = errs.E(errs.Unavailable, "", "", errors.New("the connection has broken"))
	errAnswered       = errors.New("the call was answered")
)

// link is two hosts, in their order.
type link struct{ a, b string }

func between(a, b string) link { return link{min(a, b), max(a, b)} }

// connected needs the lock.
func (w *world) connected(a, b *process) bool {
	return !a.paused && !b.paused && !a.dark && !b.dark && w.cuts[between(a.host, b.host)] == 0
}

// call is a call under way.
type call struct {
	w        *world
	from, to *process
	open     context.Context
	finish   context.CancelCauseFunc
	silence  *time.Timer // nil while its ends are connected; world.mu guards it
}

func (w *world) newCall(from, to *process) *call {
	c := &call{w: w, from: from, to: to}
	c.open, c.finish = context.WithCancelCause(context.Background())
	return c
}

// watch breaks a call whose peer is dead, or stays silent. It needs the lock.
func (c *call) watch() {
	switch connected := c.w.connected(c.from, c.to); {
	case connected && (!c.from.alive() || !c.to.alive()):
		c.finish(errBroken)
	case connected && c.silence != nil:
		c.silence.Stop()
		c.silence = nil
	case !connected && c.silence == nil:
		c.silence = time.AfterFunc(keepalive, func() { c.finish(errBroken) })
	}
}

// travel takes as long as a message does, and reports whether that arrives before ctx ends.
func (c *call) travel(ctx context.Context) bool {
	d, lost := c.w.delay(c.w.Latency)
	if _ = wait.For(ctx, d); lost {
		c.finish(errBroken)
	}
	return c.w.await(ctx, func() bool { return c.w.connected(c.from, c.to) }) == nil
}

func (c *call) register() (unregister func()) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	c.w.calls[c] = true
	c.watch()
	return func() {
		c.w.mu.Lock()
		defer c.w.mu.Unlock()
		delete(c.w.calls, c)
	}
}

// exchange has handle run at the other end. A request may be handled after its caller has given up.
func exchange[R any](ctx context.Context, c *call, handle func(context.Context) (R, error)) (none R, _ error) {
	if err := cmp.Or(c.w.awake(c.from), ctx.Err()); err != nil {
		return none, err
	}
	var reply R
	var failure error
	served, abandon := context.WithCancel(c.open)
	unregister := c.register()
	c.w.running.Go(func() {
		defer abandon()
		defer unregister()
		if c.travel(c.open) {
			if reply, failure = handle(served); c.travel(c.open) {
				c.finish(errAnswered)
			}
		}
	})
	select {
	case <-c.open.Done():
	case <-ctx.Done():
		c.w.running.Go(func() {
			c.travel(c.open)
			abandon()
		})
	}
	if err := cmp.Or(c.w.awake(c.from), ctx.Err(), context.Cause(c.open)); !errors.Is(err, errAnswered) {
		return none, err
	}
	return reply, rpcerr.FromStatus(rpcerr.ToStatus(failure))
}

// conn implements grpc.ClientConnInterface for the ReplicaService of a worker.
type conn struct {
	w    *world
	from *process
	to   *run
}

func (w *world) dial(from *process, id string) (api.ReplicaServiceClient, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.IndexFunc(w.workers, func(k *worker) bool { return k.id == id })
	if i < 0 {
		return nil, errs.E(errs.Invalid, "connect to", id, errors.New("it has no address"))
	}
	return api.NewReplicaServiceClient(conn{w, from, w.workers[i].run}), nil
}

func encode(m any) []byte {
	b, _ := proto.Marshal(m.(proto.Message))
	return b
}

func decode(b []byte, m any) error { return proto.Unmarshal(b, m.(proto.Message)) }

func (c conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	name, methods, request := path.Base(method), api.ReplicaService_ServiceDesc.Methods, encode(args)
	handler := methods[slices.IndexFunc(methods, func(m grpc.MethodDesc) bool { return m.MethodName == name })].Handler
	if order, ok := args.(*api.CompactRequest); ok {
		c.w.overwrite(order.GetExtents()[0], c.to)
	}
	answer, err := exchange(ctx, c.w.newCall(c.from, c.to.process), func(ctx context.Context) ([]byte, error) {
		c.w.happens(name)
		answer, err := handler(c.to.node, ctx, func(m any) error { return decode(request, m) }, nil)
		if err != nil {
			return nil, err
		}
		return encode(answer), nil
	})
	if err != nil {
		c.w.note("%s calls %s of %s: %v", c.from.host, name, c.to.host, err)
		return err
	}
	return decode(answer, reply)
}

func (c conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	const window = 4 // messages
	call, requests, replies := c.w.newCall(c.from, c.to.process), make(chan []byte, window), make(chan []byte, window)
	open, finish := context.WithCancelCause(context.Background())
	c.w.running.Go(func() {
		_, err := exchange(ctx, call, func(ctx context.Context) (any, error) {
			return nil, desc.Handler(c.to.node, serverStream{end: end{call, ctx, requests, replies}})
		})
		finish(cmp.Or(err, io.EOF))
	})
	return clientStream{end: end{call, open, replies, requests}}, nil
}

// end is one end of a stream.
type end struct {
	call    *call
	open    context.Context
	in, out chan []byte
}

func (e end) send(m any) error {
	select {
	case e.out <- encode(m):
		return nil
	case <-e.open.Done():
		return io.EOF
	}
}

func (e end) receive(m any) error {
	var b []byte
	select {
	case b = <-e.in:
	case <-e.open.Done():
		if len(e.in) == 0 {
			return context.Cause(e.open)
		}
		b = <-e.in
	}
	if !e.call.travel(e.open) && !errors.Is(context.Cause(e.call.open), errAnswered) {
		return errBroken
	}
	return decode(b, m)
}

type clientStream struct {
	grpc.ClientStream

	end end
}

func (s clientStream) SendMsg(m any) error { return s.end.send(m) }
func (s clientStream) RecvMsg(m any) error { return s.end.receive(m) }
func (clientStream) CloseSend() error      { return nil }

type serverStream struct {
	grpc.ServerStream

	end end
}

func (s serverStream) SendMsg(m any) error      { return s.end.send(m) }
func (s serverStream) RecvMsg(m any) error      { return s.end.receive(m) }
func (s serverStream) Context() context.Context { return s.end.open }
