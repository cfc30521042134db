package fsm

import (
	"errors"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/internal/access"
	"millrace/internal/errs"
)

const (
	tableHosts   = "hosts"   // name -> Host
	tableDenied  = "denied"  // key -> RemoveHost
	tableSecrets = "secrets" // name -> Secret
)

// The bounds of Hosts.
const (
	MaxHosts   = 10_000
	MaxSecrets = 128 // removed ones included
)

// Hosts is what `millrace init` and `join` keep.
type Hosts struct {
	Joined  map[string]Host       `json:"joined,omitempty"`  // by name
	Denied  map[string]RemoveHost `json:"denied,omitempty"`  // by key
	Secrets map[string]Secret     `json:"secrets,omitempty"` // by name
}

// Host is a host that has joined.
type Host struct {
	Name string `json:"name"`
	Role string `json:"role"`
	Key  string `json:"key"` // the fingerprint of its public key
}

// JoinHost enters a host, or changes its role. A new one may load everything.
type JoinHost struct {
	Host Host `json:"host"`
	// Trusted says that the host has the authority's key, and may take any name.
	Trusted bool `json:"trusted,omitempty"`
}

// RemoveHost forgets a host with its grants, and denies its key until its certificates have expired.
type RemoveHost struct {
	Host        Host  `json:"host"`
	AtMillis    int64 `json:"at_ms"`
	UntilMillis int64 `json:"until_ms"`
}

// Secret is a file for the hosts. One without content was removed, and stays so that hosts which
// were off learn of it.
type Secret struct {
	Name    string `json:"name"`
	Content []byte `json:"content,omitempty"`
}

type hostTable struct{}

func (hostTable) changes(c *Command) []change {
	return slices.Concat(on(c.JoinHost, joinHost), on(c.RemoveHost, removeHost), on(c.PutSecret, putSecret))
}

func (hostTable) load(tx *bbolt.Tx, s *State) error {
	return errors.Join(
		loadShared(tx, tableHosts, &s.Hosts.Joined, func(h Host) string { return h.Name }),
		loadShared(tx, tableDenied, &s.Hosts.Denied, func(r RemoveHost) string { return r.Host.Key }),
		loadShared(tx, tableSecrets, &s.Hosts.Secrets, func(s Secret) string { return s.Name }),
	)
}

func joinHost(s *State, w writer, index uint64, c *JoinHost) Result {
	h := c.Host
	old, known := s.Hosts.Joined[h.Name]
	if _, denied := s.Hosts.Denied[h.Key]; denied {
		return Result{Err: errs.Errorf(errs.Permission, "this host was removed from the cluster").WithHint("run `millrace leave`, and join again")}
	}
	switch {
	case old.Key != h.Key && !c.Trusted && s.nameInUse(h.Name):
		return Result{Err: errs.Errorf(errs.Exists, "the cluster has a host or user named %s", h.Name).
			WithHint("choose another name with --name, or remove that host with `millrace hosts rm`")}
	case !known && len(s.Hosts.Joined)+len(s.Hosts.Denied) >= MaxHosts:
		return Result{Err: errs.Errorf(errs.NoSpace, "%d hosts have joined or were removed lately, which is the bound", MaxHosts)}
	}
	if _, granted := s.Access.Grantees[h.Name]; !known && !granted {
		if r := setGrant(s, w, index, &SetGrant{Name: h.Name, Grant: Grant{Level: access.Load, Path: "/"}}); r.Err != nil {
			return r
		}
	}
	putShared(w, tableHosts, &s.Hosts.Joined, h.Name, h)
	return Result{}
}

// nameInUse reports whether a new host of a name would share its grants or its vote with somebody.
func (s *State) nameInUse(name string) bool {
	_, host := s.Hosts.Joined[name]
	_, master := s.Masters[name]
	_, granted := s.Access.Grantees[name]
	hasToken := slices.ContainsFunc(slices.Collect(maps.Values(s.Access.Tokens)), func(t Token) bool { return t.Name == name })
	return host || master || granted || hasToken || name == access.Everyone
}

func removeHost(s *State, w writer, _ uint64, c *RemoveHost) Result {
	if s.Hosts.Joined[c.Host.Name].Key != c.Host.Key {
		return Result{} // a repetition
	}
	expired := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Hosts.Denied)), func(key string) bool { return s.Hosts.Denied[key].UntilMillis > c.AtMillis })
	removeShared(w, tableDenied, &s.Hosts.Denied, expired...)
	putShared(w, tableDenied, &s.Hosts.Denied, c.Host.Key, *c)
	removeShared(w, tableHosts, &s.Hosts.Joined, c.Host.Name)
	removeShared(w, tableGrants, &s.Access.Grantees, c.Host.Name)
	return Result{}
}

func putSecret(s *State, w writer, _ uint64, c *Secret) Result {
	switch _, known := s.Hosts.Secrets[c.Name]; {
	case !known && len(c.Content) == 0:
		return Result{Err: errs.Errorf(errs.NotFound, "there is no secret named %s", c.Name)}
	case !known && len(s.Hosts.Secrets) >= MaxSecrets:
		return Result{Err: errs.Errorf(errs.NoSpace, "secrets have had %d names, which is the bound", MaxSecrets).WithHint("use one of them again")}
	}
	putShared(w, tableSecrets, &s.Hosts.Secrets, c.Name, *c)
	return Result{}
}
