package members

import (
	"cmp"
	"fmt"
	"net"
	"time"

	"millrace/api"
	"millrace/internal/errs"
)

// Two processes have one worker ID when a data directory was cloned. The one that is heard already
// keeps its place. The other gets it only if that one falls silent at once, as after a crash.

const (
	// presentFor is for how long after its last heartbeat a process keeps its place, at most.
	presentFor = 5 * time.Second
	// provenAfter is for how long both must have sent heartbeats.
	provenAfter = 2 * time.Second
)

// rival is the last process that was refused a worker's place.
type rival struct {
	epoch       uint64
	address     string
	first, last time.Time // of its heartbeats
	proven      bool      // both run
}

// heldByOther reports whether another process than that of an epoch has the worker's place. The lock is held.
func (m *Table) heldByOther(w *member, epoch uint64) bool {
	return w.epoch != 0 && w.epoch != max(epoch, 1) && m.now().Sub(w.heard) < min(presentFor, m.cfg.SuspectAfter)
}

// restarted reports whether a heartbeat comes from a later process that cannot run beside the one
// before it, since it has its port or its socket.
func (w *member) restarted(r *api.HeartbeatRequest) bool {
	was, is := w.addresses, r.GetAddresses()
	return r.GetStartEpoch() > w.epoch && r.GetStartEpoch() != w.noRestart && was.GetBootId() == is.GetBootId() && hostOf(was) == hostOf(is) &&
		(was.GetGrpc() == is.GetGrpc() || is.GetUnixSocket() != "" && was.GetUnixSocket() == is.GetUnixSocket())
}

func hostOf(a *api.WorkerAddresses) string {
	host, _, _ := net.SplitHostPort(a.GetGrpc())
	return host
}

// CheckDuplicate refuses the heartbeat of a process whose worker ID another one has. That is
// errs.Exists, which is final, if both run and this master leads; else errs.Busy.
func (m *Table) CheckDuplicate(r *api.HeartbeatRequest, leading bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	w, now := m.members[r.GetWorkerId()], m.now()
	if w == nil || !r.GetDuplicate() && !m.heldByOther(w, r.GetStartEpoch()) {
		return nil
	}
	if !r.GetDuplicate() && w.restarted(r) {
		w.succeeded = w.epoch
		return nil
	}
	if w.epoch == r.GetStartEpoch() { // this master has heard the two in another order than the leader
		w.epoch, w.addresses = 0, nil
	}
	if w.rival.epoch != r.GetStartEpoch() {
		w.rival = rival{epoch: r.GetStartEpoch(), address: r.GetAddresses().GetGrpc(), first: now}
	}
	w.rival.last, w.rival.proven = now, r.GetDuplicate() || w.heard.Sub(w.rival.first) >= provenAfter
	if w.rival.proven && !r.GetDuplicate() && r.GetStartEpoch() == w.succeeded { // so that was a clone with its names
		w.noRestart, w.rival = w.epoch, rival{}
		return nil
	}
	kind := errs.Busy
	if r.GetDuplicate() || w.rival.proven && leading {
		kind = errs.Exists
	}
	return errs.E(kind, "heartbeat", r.GetWorkerId(), fmt.Errorf("another worker runs with this ID, at %s", cmp.Or(w.addresses.GetGrpc(), "an unknown address"))).
		WithHint("if this one's data directory is a clone, stop it and empty that directory; else stop the other, and restart this one")
}

// Displaced reports whether another process than that of a start epoch has a worker's place.
func (m *Table) Displaced(id string, epoch uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.members[id]
	return w != nil && m.heldByOther(w, epoch)
}

// duplicateOf returns the address of a second process that runs with a worker's ID, or "". The lock is held.
func (m *Table) duplicateOf(w *member) string {
	if !w.rival.proven || m.now().Sub(w.rival.last) >= presentFor {
		return ""
	}
	return w.rival.address
}

// CountDuplicates returns for how many workers a second process runs.
func (m *Table) CountDuplicates() (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range m.members {
		if m.duplicateOf(w) != "" {
			n++
		}
	}
	return n
}
