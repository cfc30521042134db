package route

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// tokenRenewal is how often the token is renewed. For the rest of its lifetime, reads go
	// on without masters.
	tokenRenewal = time.Minute
	// tokenCheck is how often to check whether a renewal is due, or security was switched.
	tokenCheck = time.Second
	// tokenPause is the least time between two renewals, however many readers are refused.
	tokenPause = 20 * time.Millisecond
	// firstTokenWait bounds the wait for the first token. Workers that do not require
	// security serve without one.
	firstTokenWait = 500 * time.Millisecond
)

// errRejected marks that a worker refused a connection or an access token. Unlike a missing
// grant, that may be temporary or limited to one worker, as while certificates are rotated.
var errRejected = errors.New("the worker does not let this client in")

// rejected marks err if it is a refusal.
func rejected(err error) error {
	if errs.KindOf(err) != errs.Permission || errors.Is(err, errRejected) {
		return err
	}
	return errs.E(errs.Permission, "", "", fmt.Errorf("%w: %w", errRejected, err))
}

// token is an access token: the masters sign in it what this client may do. Nil is none.
type token struct {
	secret []byte
	end    time.Time
	rights access.Rights
}

func (p *token) bytes() []byte {
	if p == nil {
		return nil
	}
	return p.secret
}

// renewal is one request for a token.
type renewal struct {
	done chan struct{}
	err  error // written before done is closed
}

// tokens keeps the client's access token fresh while security is on.
type tokens struct {
	on      func() bool
	current atomic.Pointer[token]
	wanted  chan struct{} // one element: somebody waits for next
	stopped chan struct{}
	first   *renewal

	mu   sync.Mutex
	next *renewal // has not begun
}

func newTokens(on func() bool) *tokens {
	first := &renewal{done: make(chan struct{})}
	return &tokens{on: on, wanted: make(chan struct{}, 1), stopped: make(chan struct{}), first: first, next: first}
}

// run renews the token when it is due or wanted, until ctx ends.
func (p *tokens) run(ctx context.Context, ask func(context.Context) (*api.GetPassReply, error)) {
	defer close(p.stopped)
	tick := time.NewTicker(tokenCheck)
	defer tick.Stop()
	var due time.Time
	for wanted := false; ctx.Err() == nil; {
		if wanted || p.on() && !time.Now().Before(due) {
			due = p.fetch(ctx, ask)
			_ = wait.For(ctx, tokenPause) // the loop sees the end
		}
		if !p.on() {
			due = time.Time{}
			p.current.Store(nil)
		}
		select {
		case <-p.wanted:
			wanted = true
		case <-tick.C:
			wanted = false
		case <-ctx.Done():
		}
	}
}

// fetch does the next renewal and returns when another is due. A failure keeps the old token.
func (p *tokens) fetch(ctx context.Context, ask func(context.Context) (*api.GetPassReply, error)) (due time.Time) {
	p.mu.Lock()
	r := p.next
	p.next = &renewal{done: make(chan struct{})}
	p.mu.Unlock()
	defer close(r.done)
	now := time.Now()
	reply, err := ask(ctx)
	if r.err = err; err != nil || len(reply.GetPass()) == 0 { // a master without security gives none
		if err == nil {
			p.current.Store(nil)
		}
		return now.Add(tokenRenewal / 10)
	}
	life := time.Duration(reply.GetValidMs()) * time.Millisecond
	fresh := &token{secret: reply.GetPass(), end: now.Add(life)}
	for _, g := range reply.GetRights().GetGrants() {
		fresh.rights.Grants = append(fresh.rights.Grants, access.Grant{Level: access.Read, Path: string(g.GetPath())})
	}
	p.current.Store(fresh)
	return now.Add(min(tokenRenewal, life/2))
}

// await returns how a renewal has ended.
func (p *tokens) await(ctx context.Context, r *renewal) error {
	select {
	case <-r.done:
		return r.err
	case <-p.stopped:
		return errs.E(errs.Canceled, "", "", errors.New("the client is closed"))
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "get an access token", "")
	}
}

// get returns the token, and waits briefly for the first one.
func (p *tokens) get(ctx context.Context) *token {
	if p.on() && p.current.Load() == nil {
		ctx, cancel := context.WithTimeout(ctx, firstTokenWait)
		defer cancel()
		_ = p.await(ctx, p.first) // the worker says whether it needs one
	}
	return p.current.Load()
}

// renew gets a token that has all grants made before the call.
func (p *tokens) renew(ctx context.Context) error {
	p.mu.Lock()
	r := p.next
	p.mu.Unlock()
	select {
	case p.wanted <- struct{}{}:
	default:
	}
	return p.await(ctx, r)
}

// withRenewal makes a request to a worker, and once more with a new token if it is refused:
// the old one may have expired, or predate a grant.
func (p *tokens) withRenewal(ctx context.Context, request func() error) error {
	err := request()
	if err == nil || errs.KindOf(err) != errs.Permission || !p.on() {
		return err
	}
	failed := p.renew(ctx)
	switch old := p.current.Load(); {
	case failed == nil:
		return request()
	case errs.KindOf(failed) == errs.Permission:
		return failed // the masters do not know this client any more
	case old != nil && time.Now().Before(old.end):
		return err
	default:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("%s; %w", err.Error(), failed))
	}
}

// sentToken is the token by which a worker authorizes the requests of one connection.
type sentToken struct {
	send func(context.Context, []byte) error // nil where the connection takes none
	turn chan struct{}                       // held while one is sent, so that no older one follows it
	last atomic.Pointer[token]
}

// update sends the current token, unless the worker has it.
func (s *sentToken) update(ctx context.Context, p *tokens) error {
	if s.send == nil || s.last.Load() == p.current.Load() {
		return nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "send the access token", "")
	}
	if now := p.current.Load(); now != s.last.Load() {
		if err := s.send(ctx, now.bytes()); err != nil {
			return rejected(err)
		}
		s.last.Store(now)
	}
	return nil
}
