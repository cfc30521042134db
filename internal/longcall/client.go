package longcall

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/internal/wait"
)

const (
	// pollEvery is the longest pause between two polls.
	pollEvery = 500 * time.Millisecond
	// pollsPerTimeout is how many polls fit into a timeout, at least.
	pollsPerTimeout = 8
)

// Conn returns cc with unary calls that fail with errs.Timeout when they have made no progress for
// the timeout. Streams are left as they are.
func Conn(cc grpc.ClientConnInterface, timeout time.Duration) grpc.ClientConnInterface {
	return conn{cc, timeout}
}

type conn struct {
	grpc.ClientConnInterface

	timeout time.Duration
}

// Invoke implements grpc.ClientConnInterface.
func (c conn) Invoke(ctx context.Context, method string, request, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := progress.WithTimeout(ctx, c.timeout)
	defer cancel()
	var trailer metadata.MD
	named, p := startPolling(ctx, c.ClientConnInterface, min(pollEvery, c.timeout/pollsPerTimeout))
	err := c.ClientConnInterface.Invoke(named, method, request, reply, append([]grpc.CallOption{grpc.Trailer(&trailer)}, opts...)...)
	p.stop()
	if last, encoded := new(api.CallProgress), trailer.Get(api.ProgressKey); len(encoded) > 0 && proto.Unmarshal([]byte(encoded[0]), last) == nil {
		p.advanceTo(last)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errs.Timeout) {
		err = cause
	}
	p.report(progress.Step{}) // a caller that makes many calls advances with each, however it has ended
	return err
}

// Follow returns the context for one call on cc, of any kind, that reports its progress and has no
// timeout. stop must follow.
func Follow(ctx context.Context, cc grpc.ClientConnInterface) (_ context.Context, stop func()) {
	if progress.Reporter(ctx) == nil {
		return ctx, func() {}
	}
	ctx, p := startPolling(ctx, cc, pollEvery)
	return ctx, p.stop
}

// poller passes on the progress of one call.
type poller struct {
	report progress.Func
	seen   *api.CallProgress
	stop   func() // returns when no poll runs
}

// startPolling returns the context that names the call.
func startPolling(ctx context.Context, cc grpc.ClientConnInterface, every time.Duration) (context.Context, *poller) {
	p, id, done := &poller{report: progress.Reporter(ctx)}, rand.Text(), make(chan struct{})
	polling, cancel := context.WithCancel(ctx)
	first := time.AfterFunc(every, func() {
		defer close(done)
		p.run(polling, api.NewProgressServiceClient(cc), id, every)
	})
	p.stop = func() {
		if cancel(); !first.Stop() {
			<-done
		}
	}
	return metadata.AppendToOutgoingContext(ctx, api.CallKey, id), p
}

func (p *poller) run(ctx context.Context, server api.ProgressServiceClient, id string, every time.Duration) {
	for {
		now, _ := server.GetProgress(ctx, &api.GetProgressRequest{Call: id}) // a failure is no progress
		p.advanceTo(now)
		if wait.For(ctx, every) != nil {
			return
		}
	}
}

// advanceTo reports what is new in now, which may be nil.
func (p *poller) advanceTo(now *api.CallProgress) {
	if was := p.seen; now.GetSteps() > was.GetSteps() {
		p.seen = now
		p.report(progress.Step{Files: now.GetFiles() - was.GetFiles(), Bytes: now.GetBytes() - was.GetBytes(), Found: now.GetTotalFiles() - was.GetTotalFiles()})
	}
}
