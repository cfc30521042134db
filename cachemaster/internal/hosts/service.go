// Package hosts admits hosts to a cluster, signs their certificates, and gives their agents the
// masters' addresses, the deny list and the secrets.
//
// Invariants:
//   - A host is its key. Only that key gets certificates of the host's name, until the host is removed.
//   - A join token gives no more than its role, and no other access.
//   - The authority's key is never in the replicated state, and secrets are there only encrypted by it.
package hosts

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// sharedConfig is the name under which the configuration is kept among the secrets. It is not encrypted.
const sharedConfig = "/config"

// Service implements api.HostServiceServer.
type Service struct {
	api.UnimplementedHostServiceServer

	Raft         authz.Raft
	AuthorityDir string           // empty: this master signs nothing
	Changed      *await.Broadcast // of what SyncHost returns
	Stopping     func() <-chan struct{}
	Clock        await.Clock

	agents agents
}

// authority reads the files at each use, so that they can be replaced while the master runs.
func (s *Service) authority() (*security.Authority, error) {
	if s.AuthorityDir == "" {
		return nil, errs.Errorf(errs.Unsupported, "this cluster was not made by `millrace init`")
	}
	return security.OpenAuthority(s.AuthorityDir)
}

// Enroll implements api.HostServiceServer.
func (s *Service) Enroll(ctx context.Context, r *api.EnrollRequest) (*api.EnrollReply, error) {
	role := security.Role(r.GetRole())
	if !role.Includes(security.Client) || len(r.GetConfig()) > security.MaxSecret {
		return nil, errs.Errorf(errs.Invalid, "want the role client, worker or master, and a configuration of at most %d bytes", security.MaxSecret)
	}
	if err := cmp.Or(access.CheckName(r.GetName()), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	c := authz.CallerOf(ctx)
	c.Target = r.GetName() + " " + r.GetRole()
	key, trusted, err := s.admit(c, r)
	if err != nil {
		return nil, err
	}
	authority, err := s.authority()
	if err != nil {
		return nil, err
	}
	// A host's own word for its address would let it pass for another with curl and browsers.
	from, _, _ := net.SplitHostPort(c.From)
	certificates, signed, err := authority.SignHost(r.GetCertificateRequest(), role, r.GetName(), security.HostLife, from)
	if err != nil {
		return nil, err
	}
	if key != "" && signed != key {
		return nil, errs.Errorf(errs.Permission, "the request is for another key than the caller's")
	}
	if err := s.record(ctx, fsm.JoinHost{Host: fsm.Host{Name: r.GetName(), Role: r.GetRole(), Key: signed}, Trusted: trusted}, r.GetConfig()); err != nil {
		return nil, err
	}
	st := s.Raft.State()
	reply := &api.EnrollReply{Certificates: certificates, Config: st.Hosts.Secrets[sharedConfig].Content, ClusterId: st.ClusterID}
	if role == security.Master && r.GetToken() != "" {
		reply.AuthorityKey, err = os.ReadFile(filepath.Join(s.AuthorityDir, security.AuthorityKeyFile))
	}
	return reply, err
}

// admit decides whether a caller gets the certificates that it asks for. key is the only one that
// it may ask for; "": any.
func (s *Service) admit(c *authz.Caller, r *api.EnrollRequest) (key string, trusted bool, _ error) {
	st, role := s.Raft.State(), security.Role(r.GetRole())
	old, known := st.Hosts.Joined[r.GetName()]
	switch {
	case r.GetToken() == "" && c.Identity.Role == security.Master && c.Identity.Name == r.GetName():
		return c.Key, true, nil
	case r.GetConfig() != nil:
		return "", false, errs.Errorf(errs.Permission, "only a master may set the configuration")
	case r.GetToken() == "" && known && c.Key == old.Key && old.Role == r.GetRole():
		return c.Key, false, nil
	}
	token, valid := authz.FindToken(st, security.HashToken(r.GetToken()), s.Clock.Now())
	switch {
	case !valid || token.Join == "" || !c.TLS:
		return "", false, errs.Errorf(errs.Permission, "the join token is unknown, revoked or expired").
			WithHint("`millrace hosts token` prints a new one, on the host of a master")
	case !security.Role(token.Join).Includes(role):
		return "", false, errs.Errorf(errs.Permission, "the join token is for a %s, not a %s", token.Join, role).
			WithHint("join as a " + token.Join + ", or get another token by `millrace hosts token " + r.GetRole() + "`")
	}
	return "", false, nil
}

// record commits a host, and the shared configuration unless that is nil.
func (s *Service) record(ctx context.Context, join fsm.JoinHost, config []byte) error {
	if s.Raft.State().Hosts.Joined[join.Host.Name] != join.Host {
		if _, err := s.Raft.Apply(ctx, fsm.Command{JoinHost: &join}); err != nil {
			return err
		}
	}
	if config == nil || slices.Equal(config, s.Raft.State().Hosts.Secrets[sharedConfig].Content) {
		return nil
	}
	_, err := s.Raft.Apply(ctx, fsm.Command{PutSecret: &fsm.Secret{Name: sharedConfig, Content: config}})
	return err
}

// ListHosts implements api.HostServiceServer.
func (s *Service) ListHosts(ctx context.Context, _ *api.ListHostsRequest) (*api.ListHostsReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	st, reply, workers := s.Raft.State(), &api.ListHostsReply{}, map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(st.Workers)) {
		workers[st.Workers[id].Host] = append(workers[st.Workers[id].Host], id)
	}
	for _, name := range slices.Sorted(maps.Keys(st.Hosts.Joined)) {
		reply.Hosts = append(reply.Hosts, &api.JoinedHost{Name: name, Role: st.Hosts.Joined[name].Role, Workers: workers[name], SeenMs: s.agents.seen(name)})
	}
	return reply, nil
}

// RemoveHost implements api.HostServiceServer.
func (s *Service) RemoveHost(ctx context.Context, r *api.RemoveHostRequest) (*api.RemoveHostReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	authz.CallerOf(ctx).Target = r.GetName()
	st, now := s.Raft.State(), s.Clock.Now()
	h, known := st.Hosts.Joined[r.GetName()]
	if _, votes := st.Masters[h.Name]; votes {
		return nil, errs.E(errs.Busy, "remove host", h.Name, errors.New("its master is in the group"))
	}
	if !known {
		return &api.RemoveHostReply{}, nil
	}
	s.agents.forget(h.Name)
	c := &fsm.RemoveHost{Host: h, AtMillis: now.UnixMilli(), UntilMillis: now.Add(security.HostLife).UnixMilli()}
	return &api.RemoveHostReply{}, s.publish(ctx, fsm.Command{RemoveHost: c})
}

// PutSecret implements api.HostServiceServer.
func (s *Service) PutSecret(ctx context.Context, r *api.PutSecretRequest) (*api.PutSecretReply, error) {
	if err := cmp.Or(access.CheckName(r.GetName()), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	authz.CallerOf(ctx).Target = r.GetName()
	if len(r.GetContent()) > security.MaxSecret {
		return nil, errs.Errorf(errs.Invalid, "a secret may have at most %d bytes", security.MaxSecret)
	}
	sealer, err := s.sealer()
	if err != nil {
		return nil, err
	}
	c := &fsm.Secret{Name: r.GetName()}
	if len(r.GetContent()) > 0 {
		c.Content = sealer.Seal(nil, nil, r.GetContent(), []byte(c.Name)) //nolint:gosec // the cipher draws the nonce
	}
	return &api.PutSecretReply{}, s.publish(ctx, fsm.Command{PutSecret: c})
}
