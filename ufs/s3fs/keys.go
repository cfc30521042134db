package s3fs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"millrace/internal/wait"
)

const (
	// keysAge is how long credential files are cached, so that a change takes effect within a
	// minute.
	keysAge = 30 * time.Second
	// refusalPause is the least time between two refreshes that refused requests cause.
	refusalPause = time.Second
	// renewAhead is how long before their expiry temporary keys are renewed: a
	// credential_process may take a minute, and no request should wait for it.
	renewAhead = 5 * time.Minute
	// refreshWait is how long a request that could use the old keys waits for a refresh: long
	// enough to read files.
	refreshWait = time.Second
)

// keys are the credentials that sign requests. Credential files are rotated while a process
// runs, so the keys are refreshed periodically, and when the server refuses them. Working keys
// stay until new ones are loaded: a half-written file changes nothing. One refresh runs at a
// time, in a goroutine that close ends.
type keys struct {
	read   func(context.Context) (origin, error)
	now    func() time.Time
	grace  time.Duration   // refreshWait
	ctx    context.Context //nolint:containedctx // the life of the refreshes, which serve all requests
	cancel context.CancelFunc

	mu        sync.Mutex
	held      *heldKeys // nil: none yet
	refreshed time.Time // when the last refresh began
	refreshes int       // how many have begun
	running   *refresh  // nil: none
	failed    error     // why the last refresh found no keys
	closed    bool

	// What follows belongs to the running refresh.
	origin origin    // where held are from
	asked  time.Time // when an origin was last asked for keys
	before *heldKeys // were accepted, and replaced; nil: none
}

// heldKeys are keys as one refresh found them. Their address tells them from others.
type heldKeys struct {
	aws.Credentials
	accepted atomic.Bool // by the server, ever
}

// refresh is one reload of the keys from their origin.
type refresh struct {
	done chan struct{}   // closed when err is set and the keys are held
	soon context.Context //nolint:containedctx // ends with done, or after refreshWait
	err  error           // why there are none
}

func newKeys(ctx context.Context, read func(context.Context) (origin, error)) *keys {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	return &keys{read: read, now: time.Now, grace: refreshWait, ctx: ctx, cancel: cancel}
}

// take returns the keys to sign with.
func (k *keys) take(ctx context.Context) (*heldKeys, error) {
	k.mu.Lock()
	held, age := k.held, k.now().Sub(k.refreshed)
	usable := held.usable(k.now())
	if usable && (age < keysAge || k.closed) {
		k.mu.Unlock()
		return held, nil
	}
	if k.failed != nil && k.running == nil && age < refusalPause {
		defer k.mu.Unlock()
		return nil, k.failed // a program that fails is not run for each request
	}
	r := k.startRefresh(false)
	k.mu.Unlock()
	switch {
	case usable && age < 2*keysAge:
		return held, nil // the next request has the new ones
	case usable: // nobody asked for long, and files are read in no time
		r.waitSoon(ctx)
		return k.current(), nil
	}
	if err := r.wait(ctx); err != nil {
		return nil, err
	}
	return k.current(), nil
}

// usable reports whether there are keys, and they have not expired.
func (h *heldKeys) usable(now time.Time) bool {
	return h != nil && (!h.CanExpire || now.Before(h.Expires))
}

// current returns the keys in use; nil: none, or none yet.
func (k *keys) current() *heldKeys {
	if k == nil { // anonymous
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held
}

// accept takes note that the server knows these keys.
func (h *heldKeys) accept() {
	if h != nil && !h.accepted.Load() {
		h.accepted.Store(true)
	}
}

// replaced reports whether there are other keys than those that a request was refused with, and
// refreshes them. sure says that the server rejects the keys and not the request: then the
// refresh is worth waiting for, and keys are fetched again even if no file has changed.
func (k *keys) replaced(ctx context.Context, refused *heldKeys, sure bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for before := k.refreshes; k.held == refused && !k.closed; {
		r := k.running
		switch {
		case r == nil && k.refreshes > before:
			return false // they were refreshed meanwhile
		case r == nil && k.now().Sub(k.refreshed) >= refusalPause:
			r = k.startRefresh(sure)
		case r == nil && !sure:
			return false
		}
		k.mu.Unlock()
		var err error
		switch {
		case r == nil:
			err = wait.For(ctx, refusalPause)
		case sure:
			err = r.wait(ctx)
		default:
			r.waitSoon(ctx)
		}
		k.mu.Lock()
		if err != nil || !sure {
			break
		}
	}
	return k.held != refused
}

// waitSoon returns when the refresh is over, or after refreshWait.
func (r *refresh) waitSoon(ctx context.Context) {
	select {
	case <-r.soon.Done():
	case <-ctx.Done():
	}
}

// wait returns when the refresh is over; its error is why there are no keys.
func (r *refresh) wait(ctx context.Context) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startRefresh returns the running refresh, or starts one. The caller holds k.mu.
func (k *keys) startRefresh(refused bool) *refresh {
	if k.running != nil {
		return k.running
	}
	soon, cancel := context.WithTimeout(k.ctx, k.grace)
	r := &refresh{done: make(chan struct{}), soon: soon}
	if k.closed {
		r.err = &credentialsError{text: "the under-store is closed"}
		close(r.done)
		cancel()
		return r
	}
	k.running, k.refreshed = r, k.now()
	k.refreshes++
	go func() {
		defer cancel()
		defer close(r.done)
		held, err := k.find(refused)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.running, k.failed, r.err = nil, err, err
		if err == nil {
			k.held = held
		} else {
			k.refreshed = k.now() // the pause begins when a program has failed
		}
	}()
	return r
}

// find returns the keys to use from now on. refused says that the server rejects the current
// ones.
func (k *keys) find(refused bool) (*heldKeys, error) {
	held, now := k.current(), k.now()
	usable := held.usable(now)
	from, err := k.read(k.ctx)
	if err != nil && !usable {
		return nil, &credentialsError{text: err.Error()}
	}
	if err == nil && k.worthAsking(held, from, refused, now) {
		found, err := k.ask(held, from, now)
		if err != nil || found != held {
			return found, err
		}
	}
	if refused && !held.wereAccepted() && k.before.usable(now) {
		return k.before, nil // what the files say now never worked
	}
	return held, nil
}

// worthAsking reports whether an origin may have other keys than those that are
// held.
func (k *keys) worthAsking(held *heldKeys, from origin, refused bool, now time.Time) bool {
	switch {
	case !held.usable(now):
		return true
	case !refused && from.isMachine() && !k.origin.isMachine():
		return false // a file that is being written names nobody: no reason to become the machine's own role
	case !from.same(k.origin):
		return true
	}
	ends := held.CanExpire && held.Expires.Sub(now) < renewAhead
	return (refused || ends) && now.Sub(k.asked) >= keysAge
}

// ask returns the keys of an origin, or those that are held if it has the same, or
// none while these are good.
func (k *keys) ask(held *heldKeys, from origin, now time.Time) (*heldKeys, error) {
	k.asked = now
	v, err := from.ask(k.ctx)
	switch {
	case err != nil && held.usable(now):
		return held, nil
	case err != nil && held != nil && k.origin.isMachine():
		// As the SDK has it: a metadata service that is away is no reason to stop,
		// and its keys are good for longer than it says.
		longer := &heldKeys{Credentials: held.Credentials}
		longer.Expires = now.Add(renewAhead)
		return longer, nil
	case err != nil:
		return nil, err
	}
	k.origin = from
	if held != nil && sameKeys(v, held.Credentials) {
		return held, nil
	}
	if held.wereAccepted() {
		k.before = held
	}
	return &heldKeys{Credentials: v}, nil
}

// wereAccepted reports whether the server ever knew these keys.
func (h *heldKeys) wereAccepted() bool { return h != nil && h.accepted.Load() }

func sameKeys(a, b aws.Credentials) bool {
	return a.AccessKeyID == b.AccessKeyID && a.SecretAccessKey == b.SecretAccessKey && a.SessionToken == b.SessionToken &&
		a.CanExpire == b.CanExpire && a.Expires.Equal(b.Expires)
}

// close ends the running refresh. Later callers get the keys that are held.
func (k *keys) close() {
	k.cancel()
	k.mu.Lock()
	k.closed = true
	r := k.running
	k.mu.Unlock()
	if r != nil {
		<-r.done
	}
}
