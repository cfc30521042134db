package httpd

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
)

// MaxHeader bounds the head of a request, in bytes. S3 takes 8 KiB; tokens in URLs are long.
const MaxHeader = 32 << 10

const (
	headerTimeout = 10 * time.Second // for a request's head, from its first byte on
	idleTimeout   = 2 * time.Minute  // how long an unused connection is kept
	slotTimeout   = 10 * time.Second // how long a request waits for others to end
	grace         = 5 * time.Second  // for running requests at shutdown
	// One in answersShare request slots is reserved for requests that move no bytes of files, since
	// slow clients can hold the others for any time.
	answersShare = 8
	// idleConnections is how many connections the peers share beside those of Limits.MaxRequests.
	idleConnections = 8192
)

// ErrOverloaded says that a request has waited too long for others to end.
var ErrOverloaded error = errs.Errorf(errs.Throttled, "the gateway is answering as many requests as gateway.s3.max_requests allows").WithHint("try again")

// Limits are those of one Server.
type Limits struct {
	MaxRequests int
	// Stall is how long a client may take nothing of an answer, or send nothing of a body.
	Stall time.Duration
}

// Server is safe for concurrent use.
type Server struct {
	l      net.Listener
	stall  time.Duration
	slots  *fairshare.Slots // taken by each request that is answered
	bodies *fairshare.Slots // taken first by requests that move bytes of files
	chunks sync.Pool        // of *[]byte, each Chunk long
}

// New makes a server that answers at l, which Run closes. While security is on, it also speaks TLS.
func New(l net.Listener, limits Limits, through security.Transport) *Server {
	return &Server{
		l:      listener{fairshare.Listener(l, limits.MaxRequests+idleConnections), limits.Stall, through},
		stall:  limits.Stall,
		slots:  fairshare.New(limits.MaxRequests),
		bodies: fairshare.New(max(limits.MaxRequests-max(limits.MaxRequests/answersShare, 1), 1)),
	}
}

// Addr returns where it listens.
func (s *Server) Addr() net.Addr { return s.l.Addr() }

// Run serves until ctx ends, then gives requests under way a moment to end. The tasks run as long
// as the requests.
func (s *Server) Run(ctx context.Context, h http.Handler, log *slog.Logger, tasks ...func(context.Context)) error {
	requests, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var running sync.WaitGroup
	srv := &http.Server{
		Handler:     h,
		BaseContext: func(net.Listener) context.Context { return requests },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(fairshare.WithPeer(ctx, c), connKey{}, c)
		},
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew: // before Serve can return
				running.Add(1)
			case http.StateClosed: // when its last request has ended
				running.Done()
			case http.StateActive, http.StateIdle, http.StateHijacked:
			}
		},
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    MaxHeader,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	for _, task := range tasks {
		running.Go(func() { task(requests) })
	}
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(s.l) }()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		soon, cancel := context.WithTimeout(requests, grace)
		if srv.Shutdown(soon) != nil {
			_ = srv.Close() // the requests that did not end in time
		}
		cancel()
		err = <-ended
	}
	stop()
	_ = srv.Close() // connections of a server that failed
	running.Wait()
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Enter waits until a user's request may be answered, or returns ErrOverloaded. Leave ends it.
func (s *Server) Enter(ctx context.Context, user string, movesBytes bool) error {
	if movesBytes && !s.bodies.AcquireWithin(ctx, user, slotTimeout) {
		return cmp.Or(ctx.Err(), ErrOverloaded)
	}
	if s.slots.AcquireWithin(ctx, user, slotTimeout) {
		return nil
	}
	if movesBytes {
		s.bodies.Release(user)
	}
	return cmp.Or(ctx.Err(), ErrOverloaded)
}

// Leave takes the arguments of Enter.
func (s *Server) Leave(user string, movesBytes bool) {
	if s.slots.Release(user); movesBytes {
		s.bodies.Release(user)
	}
}
