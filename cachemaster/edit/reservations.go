package edit

import (
	"maps"
	"sync"
	"time"

	"millrace/internal/errs"
	"millrace/internal/nspath"
)

const (
	reservedFor     = time.Minute
	maxReservations = 64 << 10
)

// reservations are the names that exclusive writers have opened and not committed yet.
type reservations struct {
	now func() time.Time

	mu    sync.Mutex
	names map[string]reservation
}

type reservation struct {
	holder string
	until  time.Time
}

func beingCreated() error {
	return errs.Errorf(errs.Exists, "another writer is creating a file of this name")
}

// take reserves p, or renews the holder's reservation.
func (r *reservations) take(p, holder string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if len(r.names) >= maxReservations {
		maps.DeleteFunc(r.names, func(_ string, v reservation) bool { return !now.Before(v.until) })
	}
	switch old, known := r.names[p]; {
	case old.holder != holder && now.Before(old.until):
		return beingCreated()
	case !known && len(r.names) >= maxReservations:
		return errs.Errorf(errs.Busy, "%d files are being created exclusively, which is the limit", maxReservations).WithHint("close some of them")
	}
	r.names[p] = reservation{holder: holder, until: now.Add(reservedFor)}
	return nil
}

// release ends the reservation of p if it is the holder's.
func (r *reservations) release(p, holder string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names[p].holder == holder {
		delete(r.names, p)
	}
}

// end ends reservations, whoever holds them.
func (r *reservations) end(paths ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range paths {
		delete(r.names, p)
	}
}

func (r *reservations) endBelow(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.names, func(p string, _ reservation) bool { return nspath.Within(p, dir) })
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
