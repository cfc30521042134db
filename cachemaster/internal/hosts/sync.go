package hosts

import (
	"context"
	"crypto/cipher"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/internal/security"
)

const (
	// syncWait is how long SyncHost waits for a change. An agent that has not called for twice as
	// long counts as down.
	syncWait = 5 * time.Second
	// deliveryPoll is the pause between two looks at whether the agents have a change.
	deliveryPoll = 10 * time.Millisecond
)

// SyncHost implements api.HostServiceServer.
func (s *Service) SyncHost(ctx context.Context, r *api.SyncHostRequest) (*api.SyncHostReply, error) {
	changed := s.Changed.Next()
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	st, name := s.Raft.State(), authz.CallerOf(ctx).Identity.Name
	reply := &api.SyncHostReply{
		Role: st.Hosts.Joined[name].Role, Masters: st.MasterAddresses(), Denied: slices.Sorted(maps.Keys(st.Hosts.Denied)),
	}
	var secrets map[string]fsm.Secret
	if security.Role(reply.GetRole()).Includes(security.Worker) {
		secrets = st.Hosts.Secrets
	}
	all, err := json.Marshal([]any{reply, secrets})
	if err != nil {
		return nil, err
	}
	if reply.Version = security.Fingerprint(all); reply.GetVersion() != r.GetVersion() {
		s.agents.heard(name, agent{at: s.Clock.Now()})
		reply.Secrets, err = s.unseal(secrets)
		return reply, err
	}
	s.agents.heard(name, agent{at: s.Clock.Now(), index: st.Index})
	ctx, cancel := context.WithTimeout(ctx, syncWait)
	defer cancel()
	_ = await.Receive(ctx, s.Stopping(), changed) // in each case the agent asks again
	return &api.SyncHostReply{Version: r.GetVersion()}, nil
}

func (s *Service) sealer() (cipher.AEAD, error) {
	authority, err := s.authority()
	if err != nil {
		return nil, err
	}
	return authority.Sealer()
}

// unseal leaves out what an earlier authority has encrypted. Hosts then keep the files that they have.
func (s *Service) unseal(secrets map[string]fsm.Secret) (map[string][]byte, error) {
	sealer, err := s.sealer()
	if err != nil {
		return nil, err
	}
	all := map[string][]byte{}
	for name, secret := range secrets {
		content, err := sealer.Open(nil, nil, secret.Content, []byte(name))
		if name != sharedConfig && (err == nil || len(secret.Content) == 0) {
			all[name] = content
		}
	}
	return all, nil
}

// publish commits a command, and gives the agents that are up some time to write it to their files.
func (s *Service) publish(ctx context.Context, c fsm.Command) error {
	if _, err := s.Raft.Apply(ctx, c); err != nil {
		return err
	}
	index := s.Raft.State().Index
	s.Changed.Notify() // agents then confirm this index, also if it has changed nothing for them
	ctx, cancel := context.WithTimeout(ctx, syncWait)
	defer cancel()
	for s.agents.behind(index, s.Clock.Now().Add(-2*syncWait)) && await.Sleep(ctx, s.Clock, deliveryPoll) == nil {
		continue
	}
	return nil
}

// agent is the last call of a host's agent.
type agent struct {
	at    time.Time
	index uint64 // of a state that its files agree with; 0: none
}

// agents is what this leader has heard from the hosts, by name.
type agents struct {
	mu  sync.Mutex
	all map[string]agent
}

func (a *agents) heard(name string, call agent) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.all == nil {
		a.all = map[string]agent{}
	}
	a.all[name] = call
}

func (a *agents) forget(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.all, name)
}

// seen returns the time of a host's last call, in Unix ms; 0 if there was none.
func (a *agents) seen(name string) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return max(a.all[name].at.UnixMilli(), 0)
}

// behind reports whether an agent that has called since some time lacks the state of an index.
func (a *agents) behind(index uint64, since time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, call := range a.all {
		if call.index < index && call.at.After(since) {
			return true
		}
	}
	return false
}
