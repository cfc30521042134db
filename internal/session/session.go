// Package session is the holder's side of a session: a lease from the leader, which clients and
// workers need to change the trees of native under-stores. It numbers changes, so that one that is
// sent again is applied once.
//
// Invariants:
//   - A change keeps its stamp through all its attempts.
//   - The floor of a stamp is not above the number of any change that is still waited for.
//   - A session that has expired is never used again.
package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/internal/errs"
)

const (
	// Lease is for how long a session outlasts its last renewal.
	Lease = 15 * time.Second
	// RenewEvery is how often a session is renewed.
	RenewEvery = time.Second
	// MaxOpen bounds the inodes and contents that one renewal names.
	MaxOpen = 1 << 17

	releaseTimeout = time.Second
)

// ErrUncertain is the error of a change whose session expired between two of its attempts.
var ErrUncertain error = errs.E(errs.Unknown, "", "", errors.New("the session with the masters expired during the change, which may or may not have been made")).
	WithHint("check the file, and the network to the masters")

// ErrNeverMade is for an attempt to say that its session has expired, and has left nothing of the change.
var ErrNeverMade = errors.New("the session has expired before the change")

// Stamp numbers a change within its session.
type Stamp struct{ Session, Number, Floor uint64 }

// Attempt is one attempt of a call to a master.
type Attempt = func(context.Context, *grpc.ClientConn) error

// Keeper has one session at a time. It is safe for concurrent use.
type Keeper struct {
	call      func(context.Context, Attempt) error
	acquire   func(context.Context, *grpc.ClientConn) (uint64, error)
	acquiring chan struct{} // holds an element during acquire

	mu      sync.Mutex
	id      uint64 // 0: there is none
	last    uint64 // of the numbers
	waiting []uint64
}

// NewKeeper returns a keeper without a session. call repeats an attempt until the leader has
// answered it.
func NewKeeper(call func(context.Context, Attempt) error, acquire func(context.Context, *grpc.ClientConn) (uint64, error)) *Keeper {
	return &Keeper{call: call, acquire: acquire, acquiring: make(chan struct{}, 1)}
}

// Current returns the session; 0 if there is none.
func (k *Keeper) Current() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.id
}

// ensure returns the session, and acquires one if there is none.
func (k *Keeper) ensure(ctx context.Context) (id uint64, _ error) {
	if id = k.Current(); id != 0 {
		return id, nil
	}
	err := k.call(ctx, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		select {
		case k.acquiring <- struct{}{}:
			defer func() { <-k.acquiring }()
		case <-ctx.Done():
			return ctx.Err()
		}
		if id = k.Current(); id != 0 {
			return nil
		}
		id, err = k.acquire(ctx, cc)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.id = id
		return err
	})
	return id, err
}

// Renew renews the session, and acquires one first if there is none.
func (k *Keeper) Renew(ctx context.Context, attempt func(_ context.Context, _ *grpc.ClientConn, id uint64) (expired bool, err error)) error {
	id, err := k.ensure(ctx)
	if err != nil {
		return err
	}
	return k.call(ctx, func(ctx context.Context, cc *grpc.ClientConn) error {
		expired, err := attempt(ctx, cc, id)
		if expired {
			k.forget(id)
		}
		return err
	})
}

// Release gives up the session, if there is one, also after the end of ctx. If that fails, the
// session expires.
func (k *Keeper) Release(ctx context.Context, attempt func(_ context.Context, _ *grpc.ClientConn, id uint64) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if id := k.Current(); id != 0 {
		_ = k.call(ctx, func(ctx context.Context, cc *grpc.ClientConn) error { return attempt(ctx, cc, id) })
	}
}

// forget drops a session that has expired.
func (k *Keeper) forget(id uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.id == id {
		k.id = 0
	}
}

// Change makes a change once, with as many attempts as that takes. If the session turns out to have
// expired before the first of them, or after ErrNeverMade, it makes the change in a new one.
func (k *Keeper) Change(ctx context.Context, attempt func(context.Context, *grpc.ClientConn, Stamp) (expired bool, err error)) error {
	for range 2 {
		id, err := k.ensure(ctx)
		if err != nil {
			return err
		}
		var expired, uncertain bool
		stamp := k.stamp(id)
		err = k.call(ctx, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			expired, err = attempt(ctx, cc, stamp)
			if errors.Is(err, ErrNeverMade) {
				expired, uncertain, err = true, false, nil
			}
			uncertain = uncertain || err != nil && !errors.Is(err, errs.NotLeader)
			return err
		})
		if k.done(stamp); err != nil || !expired {
			return err
		}
		if k.forget(id); uncertain {
			break
		}
	}
	return ErrUncertain
}

func (k *Keeper) stamp(id uint64) Stamp {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last++
	k.waiting = append(k.waiting, k.last)
	return Stamp{Session: id, Number: k.last, Floor: k.waiting[0]}
}

func (k *Keeper) done(s Stamp) {
	k.mu.Lock()
	defer k.mu.Unlock()
	i, _ := slices.BinarySearch(k.waiting, s.Number)
	k.waiting = slices.Delete(k.waiting, i, i+1)
}

// Last returns the session, and the number of the last change.
func (k *Keeper) Last() Stamp {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Stamp{Session: k.id, Number: k.last}
}

// Continue takes over from the keeper of another process, which makes no more changes.
func (k *Keeper) Continue(last Stamp) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.id, k.last = last.Session, last.Number
}
