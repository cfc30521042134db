package authz

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/modes"
	"millrace/internal/access"
	"millrace/internal/audit"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Raft is what this package needs of the replicated state; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Apply(context.Context, fsm.Command) (fsm.Result, error)
	Leading() bool
	Confirm(context.Context) error
	NotLeader() error
}

// Authorizer intercepts the calls of a gRPC server. It is safe for concurrent use.
type Authorizer struct {
	raft     Raft
	security security.Transport
	modes    *modes.Guard
	now      func() time.Time
	table    map[string]policy // by the full name of the method
}

// New returns an authorizer.
func New(raft Raft, s security.Transport, m *modes.Guard, now func() time.Time) *Authorizer {
	return &Authorizer{raft: raft, security: s, modes: m, now: now, table: policies()}
}

// Methods returns the full names of all methods that have a policy, sorted.
func Methods() []string { return slices.Sorted(maps.Keys(policies())) }

// Caller is who makes a call, as of one state.
type Caller struct {
	security.Caller

	state  *fsm.State
	modes  *modes.Checker
	Rights access.Rights
	until  int64 // when the token expires, in Unix ms; 0: never
	// Anonymous is true for a caller without an identity in a cluster that admits those.
	// Rights are then those of Caller.User.
	Anonymous bool
	ranSudo   bool // see security.Transport.RanSudo
	// Target is what the call is about, for the audit log. A handler sets it if the request does
	// not say so itself.
	Target string
}

// ActsAsWorker reports whether the caller may call what only workers may.
func (c *Caller) ActsAsWorker() bool {
	return c.Identity.Role == security.Worker || c.Anonymous && c.Rights.May(access.Admin, "/")
}

// Host returns the name of the joined host whose key the caller has; "" if there is none.
func (c *Caller) Host() string {
	if c.Key == "" || c.state.Hosts.Joined[c.Identity.Name].Key != c.Key {
		return ""
	}
	return c.Identity.Name
}

type callerKey struct{}

// WithCaller returns the context of a call that c makes.
func WithCaller(ctx context.Context, c *Caller) context.Context {
	return context.WithValue(access.WithAccount(ctx, c.Rights.Account), callerKey{}, c)
}

// CallerOf returns who makes the call that a handler answers.
func CallerOf(ctx context.Context) *Caller {
	if c, ok := ctx.Value(callerKey{}).(*Caller); ok {
		return c
	}
	return &Caller{}
}

func forbidden(format string, a ...any) *errs.Error {
	return errs.E(errs.Permission, "", "", fmt.Errorf(format, a...))
}

// identify finds out who calls. With an error it returns what is known of the caller.
func (a *Authorizer) identify(ctx context.Context) (*Caller, error) {
	conn, token := security.CallerIn(ctx)
	c := &Caller{Caller: a.security.Vouched(ctx, conn), state: a.raft.State()}
	if c.Refused != nil {
		return c, c.Refused
	}
	if _, denied := c.state.Hosts.Denied[c.Key]; denied {
		return c, forbidden("the certificate of %v is of a host that was removed from the cluster", c.Identity)
	}
	if token != "" && c.Identity.Role == "" {
		t, valid := FindToken(c.state, security.HashToken(token), a.now())
		if !valid || t.Join != "" {
			return c, a.byState(forbidden("the token is unknown, revoked or expired").WithHint("`millrace tokens create` makes a new one"))
		}
		c.Identity, c.until = security.Identity{Role: security.Client, Name: t.Name}, t.ExpiresMillis
	}
	switch c.Identity.Role {
	case security.Master, security.Admin:
		c.Rights = access.All(c.Identity.Name)
	case security.Client, security.Gateway:
		c.Rights = c.state.Access.RightsOf(c.Identity.Name)
	case security.Worker:
		c.Rights.Name = c.Identity.String()
	default:
		if a.security.Required() {
			return c, forbidden("the caller has neither a certificate nor a token").WithHint("put one into security.dir")
		}
		c.Anonymous, c.Rights, c.ranSudo = true, c.User.Rights(), a.security.RanSudo(c.User.Account)
		return c, c.User.Admit()
	}
	c.Rights.Account, c.Rights.Scope, c.Maker = c.Account, c.Scope, nil
	return c, nil
}

// FindToken returns the token or join token whose secret has a hash.
func FindToken(st *fsm.State, hash string, now time.Time) (_ fsm.Token, valid bool) {
	t := st.Access.Tokens[tokenID(hash)]
	return t, hash != "" && subtle.ConstantTimeCompare([]byte(t.Hash), []byte(hash)) == 1 && !t.ExpiredAt(now.UnixMilli())
}

// byState returns a refusal that rests on grants or tokens. A follower may not have the
// latest ones, and leaves that to the leader.
func (a *Authorizer) byState(refusal error) error {
	if refusal == nil || a.raft.Leading() {
		return refusal
	}
	return a.raft.NotLeader()
}

// authorize decides whether a call may be made. Without a request it checks the identity alone.
func (a *Authorizer) authorize(ctx context.Context, method string, request any) (*Caller, error) {
	c, err := a.identify(ctx)
	c.modes = a.modes.For(access.WithAccount(ctx, c.Rights.Account))
	switch p, known := a.table[method]; {
	case p.open && c.Key == "" && c.Refused == nil:
		return c, nil
	case err != nil:
		return c, err
	case !known:
		return c, forbidden("nobody may call %s", method)
	case c.Anonymous && p.secrets:
		return c, forbidden("this needs security to be on, and a caller with a certificate or token").WithHint("see `millrace certs --help`")
	case c.Anonymous:
		return c, p.checkAnonymous(c, request)
	case p.role != "" && c.Identity.Role != p.role:
		return c, forbidden("%v may not call %s, which needs a certificate of the role %s", c.Identity, path.Base(method), p.role)
	case p.needs != nil && request != nil:
		return c, a.byState(p.needs(c, request))
	}
	return c, nil
}

// Record adds a call to the audit log if it was refused, or is one that changes something.
func (a *Authorizer) Record(c *Caller, method string, request any, err error) {
	refused := errs.KindOf(err) == errs.Permission
	if !a.security.On() || !refused && (!a.table[method].audited || onlyAsks(request) || errors.Is(err, errs.NotLeader)) {
		return
	}
	e := audit.Event{Who: c.Who(), For: c.For, From: c.From, Call: path.Base(method), Target: cmp.Or(c.Target, targetOf(request)), Refused: refused}
	if err != nil {
		e.Error = err.Error()
	}
	a.security.Audit(e)
}

// Unary is a grpc.UnaryServerInterceptor.
func (a *Authorizer) Unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (reply any, err error) {
	c, err := a.authorize(ctx, info.FullMethod, request)
	if ctx = WithCaller(ctx, c); err == nil {
		err = a.checkModes(ctx, request)
	}
	if err == nil {
		reply, err = handler(ctx, request)
	}
	if err == nil {
		viewModes(ctx, c.modes, reply)
		err = c.view(request, reply)
	}
	a.Record(c, info.FullMethod, request, err)
	return reply, err
}

// Stream is a grpc.StreamServerInterceptor.
func (a *Authorizer) Stream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	s := &authorizedStream{ServerStream: stream, a: a, method: info.FullMethod}
	c, err := a.authorize(stream.Context(), s.method, nil)
	if s.caller = c; err == nil {
		err = handler(server, s)
	}
	a.Record(c, s.method, s.request, err)
	return err
}

// authorizedStream is authorized by its first request, which handlers take before they send.
type authorizedStream struct {
	grpc.ServerStream

	a       *Authorizer
	method  string
	request any
	caller  *Caller // as of the start of the stream
}

// Context implements grpc.ServerStream.
func (s *authorizedStream) Context() context.Context {
	return WithCaller(s.ServerStream.Context(), s.caller)
}

// RecvMsg implements grpc.ServerStream.
func (s *authorizedStream) RecvMsg(request any) error {
	if err := s.ServerStream.RecvMsg(request); err != nil || s.request != nil {
		return err
	}
	s.request = request
	c, err := s.a.authorize(s.Context(), s.method, request)
	if err != nil {
		return err
	}
	c.widen(request)
	return s.a.checkModes(s.Context(), request)
}

// SendMsg implements grpc.ServerStream.
func (s *authorizedStream) SendMsg(reply any) error {
	c, err := s.a.authorize(s.Context(), s.method, s.request)
	if err == nil {
		viewModes(s.Context(), s.caller.modes, reply)
		err = c.view(s.request, reply)
	}
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(reply)
}

// checkAll refuses the first of some paths at which the caller lacks a level.
func (c *Caller) checkAll(l access.Level, paths []string) error {
	if i := slices.IndexFunc(paths, func(p string) bool { return !c.Rights.May(l, p) }); i >= 0 {
		return c.Rights.Check(l, paths[i])
	}
	return nil
}

// OwnerOf returns the owner of the jobs that the caller submits.
func OwnerOf(ctx context.Context) fsm.Owner {
	c := CallerOf(ctx)
	if access.CheckName(c.For) == nil { // a gateway's user who has grants
		return fsm.Owner(security.Identity{Role: security.Client, Name: c.For}.String())
	}
	return fsm.Owner(cmp.Or(c.For, c.Identity.String(), c.Rights.Name))
}
