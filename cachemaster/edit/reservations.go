package edit

import (
	"sync"
	"time"

	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/nspath"
)

const (
	reservedFor     = time.Minute
	sweepEvery      = time.Second
	maxReservations = 64 << 10
)

// reservations are the names that exclusive writers have opened and not committed yet.
type reservations struct {
	now   func() time.Time
	slots *fairshare.Slots // one for each of names

	mu    sync.Mutex
	names map[string]reservation
	swept time.Time // when the expired ones were last dropped
}

type reservation struct {
	holder string
	user   string
	until  time.Time
}

func beingCreated() error {
	return errs.Errorf(errs.Exists, "another writer is creating a file of this name")
}

// take reserves p, or renews the holder's reservation.
func (r *reservations) take(p, holder, user string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if now.Sub(r.swept) >= sweepEvery {
		r.swept = now
		r.dropIf(func(_ string, v reservation) bool { return !now.Before(v.until) })
	}
	switch old := r.names[p]; {
	case old.holder == holder:
		user = old.user
	case now.Before(old.until):
		return beingCreated()
	case !r.slots.TryAcquire(user):
		return errs.Errorf(errs.Busy, "too many files are being created exclusively, %d of them for %s", r.slots.Held(user), user).WithHint("close some")
	default:
		r.drop(p)
	}
	r.names[p] = reservation{holder: holder, user: user, until: now.Add(reservedFor)}
	return nil
}

// drop ends the reservation of p, if it has one. The lock is held.
func (r *reservations) drop(p string) {
	if v, ok := r.names[p]; ok {
		delete(r.names, p)
		r.slots.Release(v.user)
	}
}

func (r *reservations) dropIf(match func(string, reservation) bool) {
	for p, v := range r.names {
		if match(p, v) {
			r.drop(p)
		}
	}
}

// release ends the reservation of p if it is the holder's.
func (r *reservations) release(p, holder string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names[p].holder == holder {
		r.drop(p)
	}
}

// end ends reservations, whoever holds them.
func (r *reservations) end(paths ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range paths {
		r.drop(p)
	}
}

func (r *reservations) endBelow(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropIf(func(p string, _ reservation) bool { return nspath.Within(p, dir) })
}

func (r *reservations) has(p string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now().Before(r.names[p].until)
}

// checkEmpty refuses a directory in which a name is reserved.
func (r *reservations) checkEmpty(dir string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for p, v := range r.names {
		if nspath.Within(p, dir) && r.now().Before(v.until) {
			return errs.Errorf(errs.NotEmpty, "%s is being created", p)
		}
	}
	return nil
}
