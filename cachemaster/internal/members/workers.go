package members

import (
	"cmp"
	"context"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/convert"
)

// HeardSince returns the registered workers that were heard of after t.
func (m *Table) HeardSince(t time.Time) []string {
	st := m.state()
	m.mu.Lock()
	defer m.mu.Unlock()
	var ids []string
	for id := range st.Workers {
		if w := m.members[id]; w != nil && w.epoch != 0 && w.heard.After(t) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Capacity returns the usable bytes of all cache directories in service, or of those of one
// medium.
func (m *Table) Capacity(medium string) (sum int64) {
	for _, w := range m.Workers() {
		if s := w.GetState(); s != Live && s != Suspect {
			continue // what drains owns nothing any more
		}
		for _, t := range w.GetTiers() {
			switch {
			case t.GetState() != "ok", medium != "" && t.GetMedium() != medium:
			case t.GetLimitBytes() > 0:
				sum += min(t.GetCapacityBytes(), t.GetLimitBytes())
			default:
				sum += t.GetCapacityBytes()
			}
		}
	}
	return sum
}

// Workers describes the registered workers, in the order of their IDs.
func (m *Table) Workers() []*api.WorkerInfo { return m.describe(m.stateOf) }

// ForClients is Workers for clients, which choose a worker to read from.
func (m *Table) ForClients() []*api.WorkerInfo { return m.describe(m.stateForClients) }

func (m *Table) describe(stateOf func(*member) string) []*api.WorkerInfo {
	st := m.state()
	m.mu.Lock()
	defer m.mu.Unlock()
	infos := make([]*api.WorkerInfo, 0, len(st.Workers))
	for id, reg := range st.Workers {
		w := m.of(id)
		info := &api.WorkerInfo{Id: id, State: stateOf(w), Tiers: w.tiers, Addresses: w.addresses, Version: w.build.GetVersion(), Writes: w.writes}
		info.Duplicate = m.duplicateOf(w)
		if reg.Draining && info.GetState() == Live {
			info.State = Draining
		}
		if info.Addresses == nil {
			info.Addresses = convert.Addresses(reg.Addresses)
		}
		infos = append(infos, info)
	}
	slices.SortFunc(infos, func(a, b *api.WorkerInfo) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return infos
}

// DomainOf returns a worker's failure domain: the one that it names, or else its host.
func DomainOf(w *api.WorkerInfo) string {
	return cmp.Or(w.GetAddresses().GetFailureDomain(), w.GetAddresses().GetBootId(), w.GetId())
}

// Absence reports whether a worker's last heartbeat has announced its stop, and whether none has
// come since this master started.
func (m *Table) Absence(id string) (left, unheard bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.of(id)
	return w.left, w.epoch == 0
}

// Worker is a worker that can be asked.
type Worker struct {
	ID      string
	Address string // gRPC
}

// Live returns the live workers, draining or not, in the order of their IDs.
func (m *Table) Live() []Worker { return m.inState(Live, Draining) }

// Reachable is Live with the suspect workers.
func (m *Table) Reachable() []Worker { return m.inState(Live, Draining, Suspect) }

func (m *Table) inState(states ...string) (list []Worker) {
	for _, w := range m.Workers() {
		if slices.Contains(states, w.GetState()) {
			list = append(list, Worker{ID: w.GetId(), Address: w.GetAddresses().GetGrpc()})
		}
	}
	return list
}

// SecurityOf returns what a registered worker last said of its security.
func (m *Table) SecurityOf(id string) *api.MemberSecurity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.of(id).security
}

// LiveAddresses returns the addresses of a worker whose last heartbeat came a moment
// ago, draining or not; nil for any other.
func (m *Table) LiveAddresses(id string) *api.WorkerAddresses {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.members[id]; w != nil && m.stateOf(w) == Live {
		return w.addresses
	}
	return nil
}

// LiveEpochs returns the start epoch of each live worker, draining or not.
func (m *Table) LiveEpochs() map[Worker]uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[Worker]uint64)
	for id, w := range m.members {
		if m.stateOf(w) == Live {
			all[Worker{ID: id, Address: w.addresses.GetGrpc()}] = w.epoch
		}
	}
	return all
}

// CountOthers returns how many workers beside id are live.
func (m *Table) CountOthers(id string) (n uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, w := range m.members {
		if other != id && m.stateOf(w) == Live {
			n++
		}
	}
	return n
}

// Serving reports whether a live worker has the current mount table.
func (m *Table) Serving() bool {
	st := m.state()
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range st.Workers {
		if w := m.of(id); m.stateOf(w) == Live && w.mountsVersion == st.MountsVersion {
			return true
		}
	}
	return false
}

// behind returns the live workers that have an older mount table than version.
func (m *Table) behind(version uint64) (ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, w := range m.members {
		if m.stateOf(w) == Live && w.mountsVersion < version {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// mountsTimeout bounds the wait for workers to take a mount table. They ask for it each second.
const mountsTimeout = 3 * time.Second

// AwaitMounts waits a while until all live workers have a mount table, and returns
// those that do not.
func (m *Table) AwaitMounts(ctx context.Context, version uint64) []string {
	ctx, cancel := context.WithTimeout(ctx, mountsTimeout)
	defer cancel()
	for {
		took := m.took.Next()
		behind := m.behind(version)
		if len(behind) == 0 {
			return nil
		}
		select {
		case <-took:
		case <-ctx.Done():
			return behind
		}
	}
}

// CountByState returns how many workers are in each state.
func (m *Table) CountByState() map[string]int {
	count := map[string]int{Live: 0, Suspect: 0, Lost: 0, Draining: 0}
	for _, w := range m.Workers() {
		count[w.GetState()]++
	}
	return count
}

// UFSErrors returns the under-store errors that live workers report, by worker ID.
func (m *Table) UFSErrors() map[string][]*api.UFSTrouble {
	m.mu.Lock()
	defer m.mu.Unlock()
	said := make(map[string][]*api.UFSTrouble)
	for id, w := range m.members {
		if len(w.ufsErrors) > 0 && m.stateOf(w) == Live {
			said[id] = w.ufsErrors
		}
	}
	return said
}
