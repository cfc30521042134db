package client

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
	// passRenewal is how often the pass is renewed. What is left of its life is for how
	// long reads outlast masters that are away.
	passRenewal = time.Minute
	// passCheck is how often it is looked whether that is due, or security went on or off.
	passCheck = time.Second
	// passPause lies between two renewals, however many readers are refused.
	passPause = 20 * time.Millisecond
	// firstPassWait bounds the wait for the first pass. Workers that do
	// not require security serve without one.
	firstPassWait = 500 * time.Millisecond
)

// errTurnedAway marks that a worker refused a connection or a pass. Unlike the lack of a
// grant that may be over soon, or be so at this worker alone, while certificates change.
var errTurnedAway = errors.New("the worker does not let this client in")

// turnedAway marks err if it is a refusal.
func turnedAway(err error) error {
	if errs.KindOf(err) != errs.Permission || errors.Is(err, errTurnedAway) {
		return err
	}
	return errs.E(errs.Permission, "", "", fmt.Errorf("%w: %w", errTurnedAway, err))
}

// pass is the masters' word to workers about what this client may read. Nil is none.
type pass struct {
	secret []byte
	end    time.Time
	rights access.Rights
}

// lacks reports whether there is a pass, and it does not cover a path.
func (p *pass) lacks(path string) bool { return p != nil && !p.rights.May(access.Read, path) }

func (p *pass) bytes() []byte {
	if p == nil {
		return nil
	}
	return p.secret
}

// renewal is one question for a pass.
type renewal struct {
	done chan struct{}
	err  error // written before done is closed
}

// passes keeps the client's pass fresh while security is on.
type passes struct {
	on      func() bool
	current atomic.Pointer[pass]
	wanted  chan struct{} // one element: somebody waits for next
	stopped chan struct{}
	first   *renewal

	mu   sync.Mutex
	next *renewal // has not begun
}

func newPasses(on func() bool) *passes {
	first := &renewal{done: make(chan struct{})}
	return &passes{on: on, wanted: make(chan struct{}, 1), stopped: make(chan struct{}), first: first, next: first}
}

// run renews the pass when it is due or wanted, until ctx ends.
func (p *passes) run(ctx context.Context, ask func(context.Context) (*api.GetPassReply, error)) {
	defer close(p.stopped)
	tick := time.NewTicker(passCheck)
	defer tick.Stop()
	var due time.Time
	for wanted := false; ctx.Err() == nil; {
		if wanted || p.on() && !time.Now().Before(due) {
			due = p.fetch(ctx, ask)
			_ = wait.For(ctx, passPause) // the loop sees the end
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

// fetch does the next renewal and returns when another is due. A failure leaves the pass
// that there is.
func (p *passes) fetch(ctx context.Context, ask func(context.Context) (*api.GetPassReply, error)) (due time.Time) {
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
		return now.Add(passRenewal / 10)
	}
	life := time.Duration(reply.GetValidMs()) * time.Millisecond
	fresh := &pass{secret: reply.GetPass(), end: now.Add(life)}
	for _, g := range reply.GetRights().GetGrants() {
		fresh.rights.Grants = append(fresh.rights.Grants, access.Grant{Level: access.Read, Path: string(g.GetPath())})
	}
	p.current.Store(fresh)
	return now.Add(min(passRenewal, life/2))
}

// await returns how a renewal has ended.
func (p *passes) await(ctx context.Context, r *renewal) error {
	select {
	case <-r.done:
		return r.err
	case <-p.stopped:
		return errs.E(errs.Canceled, "", "", errors.New("the client is closed"))
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "get a pass", "")
	}
}

// get returns the pass, and waits a moment for the first one.
func (p *passes) get(ctx context.Context) *pass {
	if p.on() && p.current.Load() == nil {
		ctx, cancel := context.WithTimeout(ctx, firstPassWait)
		defer cancel()
		_ = p.await(ctx, p.first) // the worker says whether it needs one
	}
	return p.current.Load()
}

// renew gets a pass that has all grants which were made before the call.
func (p *passes) renew(ctx context.Context) error {
	p.mu.Lock()
	r := p.next
	p.mu.Unlock()
	select {
	case p.wanted <- struct{}{}:
	default:
	}
	return p.await(ctx, r)
}

// twice makes a request to a worker, and once more with a new pass if it is refused: the
// old one may have expired, or be older than a grant.
func (p *passes) twice(ctx context.Context, request func() error) error {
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
	case errs.KindOf(failed) == errs.Unsupported, old != nil && time.Now().Before(old.end):
		return err
	default:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("%s; %w", err.Error(), failed))
	}
}

// shownPass is the pass by which a worker judges one connection.
type shownPass struct {
	show func(context.Context, []byte) error // nil where the connection takes none
	turn chan struct{}                       // held by who shows one, so that no older one follows it
	last atomic.Pointer[pass]
}

// update shows the current pass, unless the worker has it.
func (s *shownPass) update(ctx context.Context, p *passes) error {
	if s.show == nil || s.last.Load() == p.current.Load() {
		return nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "show a pass", "")
	}
	if now := p.current.Load(); now != s.last.Load() {
		if err := s.show(ctx, now.bytes()); err != nil {
			return turnedAway(err)
		}
		s.last.Store(now)
	}
	return nil
}
