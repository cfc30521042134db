package rpcconn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/longcall"
	"millrace/internal/must"
	"millrace/internal/progress"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// rig is a server whose Lookup is a function, and a connection to it.
type rig struct {
	api.UnimplementedTreeServiceServer

	cc     *grpc.ClientConn
	lookup func(ctx context.Context, name string) (string, error)
	stop   func()

	mu       sync.Mutex
	counts   map[Transport]int
	accepted []net.Conn
}

func (r *rig) Lookup(ctx context.Context, in *api.TreeLookupRequest) (*api.TreeLookupReply, error) {
	if len(in.GetName()) == 0 {
		return &api.TreeLookupReply{}, nil
	}
	text, err := r.lookup(ctx, string(in.GetName()))
	return &api.TreeLookupReply{Dir: []byte(text)}, err
}

func (r *rig) ask(ctx context.Context, name string) (string, error) {
	reply, err := api.NewTreeServiceClient(r.cc).Lookup(ctx, &api.TreeLookupRequest{Name: []byte(name)})
	return string(reply.GetDir()), err
}

func (r *rig) count(by Transport) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts[by]
}

func (r *rig) cutConnections() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.accepted {
		c.Close()
	}
}

// relay stands between the two ends, which so do not find each other in their process.
func relay(t *testing.T, to string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	var running sync.WaitGroup
	t.Cleanup(func() { l.Close(); running.Wait() })
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			server, err := net.Dial("tcp", to)
			if err != nil {
				client.Close()
				continue
			}
			running.Go(func() { _, _ = io.Copy(client, server); client.Close() })
			running.Go(func() { _, _ = io.Copy(server, client); server.Close() })
		}
	})
	return l.Addr().String()
}

type recording struct {
	net.Listener

	r *rig
}

func (l recording) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.r.mu.Lock()
		defer l.r.mu.Unlock()
		l.r.accepted = append(l.r.accepted, c)
	}
	return c, err
}

// start returns a rig whose next calls have the test's transport.
func (t streamTest) start(cfg ServerConfig, client security.Transport) *rig {
	t.Helper()
	r := &rig{counts: map[Transport]int{}}
	cfg.Count = func(_ string, by Transport) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.counts[by]++
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	s, served := NewServer(cfg), make(chan error, 1)
	api.RegisterTreeServiceServer(s, r)
	go func() { served <- s.Serve(recording{l, r}) }()
	r.stop = sync.OnceFunc(func() {
		s.Stop(time.Hour) // no idle stream may hold it up
		must.OK(t, <-served)
	})
	address := l.Addr().String()
	if t.by == Pooled {
		address = relay(t.T, address)
	}
	t.Cleanup(r.stop)
	r.cc, err = Dial(address, client)
	must.OK(t, err)
	t.Cleanup(func() { r.cc.Close() })
	_, err = r.ask(t.Context(), "") // it connects
	must.OK(t, err)
	return r
}

// streamTest is a test of one transport.
type streamTest struct {
	*testing.T

	by Transport
}

func onStreams(t *testing.T, test func(streamTest)) {
	t.Helper()
	t.Parallel()
	for _, by := range []Transport{Pooled, InProcess} {
		t.Run(string(by), func(t *testing.T) {
			t.Parallel()
			test(streamTest{t, by})
		})
	}
}

func (t streamTest) startSimple() *rig {
	t.Helper()
	return t.start(ServerConfig{}, security.Transport{})
}

func TestConcurrentCallsGetTheirOwnReplies(t *testing.T) {
	onStreams(t, func(t streamTest) {
		const callers, each = 2 * maxIdle, 20
		r := t.startSimple()
		r.lookup = func(_ context.Context, name string) (string, error) { return name, nil }
		var all sync.WaitGroup
		for caller := range callers {
			all.Go(func() {
				for i := range each {
					want := fmt.Sprint(caller, "/", i)
					if got, err := r.ask(t.Context(), want); got != want || err != nil {
						t.Errorf("got %q and %v, want %q", got, err, want)
					}
				}
			})
		}
		all.Wait()
		if r.count(t.by) != callers*each || r.count(Plain) != 1 {
			t.Errorf("calls by transport: %v", r.counts)
		}
	})
}

func TestErrorsKeepTheirKinds(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.startSimple()
		r.lookup = func(_ context.Context, name string) (string, error) {
			if name == "leader" {
				return "", &rpcerr.NotLeader{Leader: "there:1"}
			}
			return "", errs.E(errs.Stale, "ask", "/\xff", nil).WithHint("again")
		}
		_, err := r.ask(t.Context(), "leader")
		if moved, _ := errors.AsType[*rpcerr.NotLeader](err); moved == nil || moved.Leader != "there:1" {
			t.Errorf("got %v", err)
		}
		if _, err := r.ask(t.Context(), "x"); !errors.Is(err, errs.Stale) || !strings.HasSuffix(err.Error(), "(again)") {
			t.Errorf("got %v", err)
		}
		if _, err := api.NewLockServiceClient(r.cc).SetLock(t.Context(), &api.TreeOp{}); !errors.Is(err, errs.Unsupported) || !strings.Contains(err.Error(), "unknown method") {
			t.Errorf("a method that the server lacks: %v", err)
		}
	})
}

// Calls of several users share a stream.
func TestEachCallIsInterceptedWithItsOwnCaller(t *testing.T) {
	onStreams(t, func(t streamTest) {
		authority := securitytest.New(t)
		server, token := authority.Transport(security.Master, "m"), security.NewToken()
		identify := func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
			c, sent := security.CallerIn(ctx)
			c = server.Vouched(ctx, c)
			seen := fmt.Sprint(c.Identity, ",", c.For, ",", sent, ",", metadata.ValueFromIncomingContext(ctx, "x-bin"), ctx.Value(recording{}))
			return &api.TreeLookupReply{Dir: []byte(seen)}, c.Refused
		}
		check := func(ctx context.Context, r *rig, want string) {
			t.Helper()
			if got, err := r.ask(context.WithValue(ctx, recording{}, "the caller's own"), "x"); got != want+" <nil>" || r.count(Plain) != 1 {
				t.Errorf("got %q and %v, want %q; calls by transport: %v", got, err, want, r.counts)
			}
		}
		cfg := ServerConfig{Security: server, Unary: []grpc.UnaryServerInterceptor{identify}}
		gateway := t.start(cfg, authority.Transport(security.Gateway, "g"))
		check(metadata.AppendToOutgoingContext(security.ForUser(t.Context(), "ann"), "x-bin", "\xff"), gateway, "gateway/g,ann,,[\xff]")
		check(security.ForUser(t.Context(), "bob"), gateway, "gateway/g,bob,,[]")
		check(t.Context(), gateway, "gateway/g,,,[]")

		client := authority.Config(security.Client, "")
		must.OK(t, os.WriteFile(filepath.Join(client.Dir, "token"), []byte(token), 0o600))
		check(t.Context(), t.start(cfg, securitytest.Open(t, client, security.Client)), ",,"+token+",[]")
	})
}

func TestACallEndsWithItsContext(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r, hung := t.startSimple(), make(chan struct{})
		defer close(hung)
		begun := make(chan context.Context, 2)
		r.lookup = func(ctx context.Context, name string) (string, error) {
			if name == "hang" {
				begun <- ctx
				<-hung // as for a disk
			}
			return name, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		ended := make(chan error)
		go func() { _, err := r.ask(ctx, "hang"); ended <- err }()
		handler := <-begun
		if deadline, _ := handler.Deadline(); time.Until(deadline).Round(10*time.Minute) != time.Hour {
			t.Errorf("the handler's deadline is %v", deadline)
		}
		if cancel(); !errors.Is(<-ended, errs.Canceled) {
			t.Error("the call was not canceled")
		}
		<-handler.Done()

		short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if _, err := r.ask(short, "hang"); !errors.Is(err, errs.Timeout) {
			t.Errorf("got %v", err)
		}
		if got, err := r.ask(t.Context(), "next"); got != "next" {
			t.Errorf("the next call got %q and %v", got, err)
		}
	})
}

// Only its caller knows whether a call that may have been carried out can be repeated.
func TestABrokenStreamRepeatsNothing(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.startSimple()
		var calls atomic.Int64
		r.lookup = func(ctx context.Context, _ string) (string, error) {
			if calls.Add(1) == 1 {
				r.cutConnections()
				<-ctx.Done()
			}
			return "done", ctx.Err()
		}
		if _, err := r.ask(t.Context(), "x"); !errors.Is(err, errs.Unavailable) || calls.Load() != 1 {
			t.Errorf("got %v after %d calls", err, calls.Load())
		}
		must.Eventually(t, "calls go on streams again", func() bool {
			got, _ := r.ask(t.Context(), "x")
			return got == "done" && r.count(t.by) > 1
		})
	})
}

// Each call succeeds and was carried out once, or fails and was not carried out.
func TestAStopAnswersWhatItHasBegun(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.startSimple()
		var begun, answered atomic.Int64
		r.lookup = func(context.Context, string) (string, error) { begun.Add(1); return "", nil }
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for _, err := r.ask(t.Context(), "x"); err == nil; _, err = r.ask(t.Context(), "x") {
					answered.Add(1)
				}
			})
		}
		must.Eventually(t, "calls are answered", func() bool { return answered.Load() > 100 })
		r.stop()
		if callers.Wait(); begun.Load() != answered.Load() {
			t.Errorf("%d calls were begun, and %d answered", begun.Load(), answered.Load())
		}
	})
}

func TestAnIdleStreamEndsUnnoticed(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.start(ServerConfig{idleTimeout: 5 * time.Millisecond}, security.Transport{})
		var calls atomic.Int64
		r.lookup = func(ctx context.Context, _ string) (string, error) {
			calls.Add(1)
			select {
			case <-time.After(20 * time.Millisecond): // a call that runs keeps its stream
			case <-ctx.Done():
			}
			return "", ctx.Err()
		}
		for want := int64(1); r.count(Plain) < 3 || r.count(t.by) < 2; want++ { // the first call after the end is a plain one
			if _, err := r.ask(t.Context(), "x"); err != nil || calls.Load() != want {
				t.Fatalf("got %v after %d calls, want %d", err, calls.Load(), want)
			}
			<-time.After(time.Duration(want) * time.Millisecond)
		}
	})
}

func TestALongCallReportsItsProgress(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.startSimple()
		r.lookup = func(ctx context.Context, _ string) (string, error) {
			progress.Reporter(ctx).Report(progress.Step{Files: 3})
			return "", nil
		}
		var files atomic.Int64
		ctx := progress.With(t.Context(), func(s progress.Step) { files.Add(s.Files) })
		_, err := api.NewTreeServiceClient(longcall.Conn(r.cc, time.Hour)).Lookup(ctx, &api.TreeLookupRequest{Name: []byte("x")})
		if err != nil || files.Load() != 3 {
			t.Errorf("got %v and %d files", err, files.Load())
		}
	})
}

func TestMessagesOnStreamsAreBounded(t *testing.T) {
	onStreams(t, func(t streamTest) {
		r := t.startSimple()
		r.lookup = func(_ context.Context, name string) (string, error) {
			return strings.Repeat("x", MaxMessage+1-len(name)), nil
		}
		if got, err := r.ask(t.Context(), strings.Repeat("x", MaxMessage-10)); len(got) != 11 {
			t.Errorf("a request that just fits: %v", err)
		}
		if _, err := r.ask(t.Context(), "x"); err == nil || !strings.Contains(err.Error(), "are allowed") {
			t.Errorf("a reply that does not: %v", err)
		}
		many := &api.TreeOp{Change: &api.TreeOp_Commit{Commit: &api.TreeCommit{Extents: make([]*api.TreeExtent, maxMessages)}}}
		if _, err := api.NewTreeServiceClient(r.cc).Change(t.Context(), many); err == nil || !strings.Contains(err.Error(), "send it in parts") {
			t.Errorf("a request with many entries: %v", err)
		}
		cut := &api.TreeLookupRequest{}
		cut.ProtoReflect().SetUnknown(protowire.AppendTag(nil, 99, protowire.BytesType))
		if _, err := api.NewTreeServiceClient(r.cc).Lookup(t.Context(), cut); !errors.Is(err, errs.Internal) {
			t.Errorf("a request that cannot be decoded: %v", err)
		}
	})
}
