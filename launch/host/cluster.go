package host

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/security"
	"millrace/internal/size"
	"millrace/internal/wait"
)

const (
	// callRetry is how long a call is repeated while no leader answers: longer than an election takes.
	callRetry = size.Duration(10 * time.Second)
	// callTimeout is longer than the leader lets a call wait for a change.
	callTimeout = 15 * time.Second
	// TokenLife is how long a join token is valid by default.
	TokenLife = 24 * time.Hour
)

// Cluster is the masters' service for hosts.
type Cluster struct{ masters *leader.Masters }

// Connect returns the cluster of some masters. It dials at the first call.
func Connect(masters []string, through security.Transport) Cluster {
	return Cluster{leader.New(leader.Config{
		Addresses: masters, Security: through, CallTimeout: callTimeout, Silence: callRetry.Std(), RetryFor: callRetry.Std(),
	})}
}

// Close closes the connections.
func (c Cluster) Close() error { return c.masters.Close() }

func ask[Request, Reply any](ctx context.Context, c Cluster, op string, r Request,
	method func(api.HostServiceClient, context.Context, Request, ...grpc.CallOption) (Reply, error),
) (Reply, error) {
	return leader.Ask(ctx, c.masters, op, api.NewHostServiceClient, method, r)
}

// Member is a host that has joined.
type Member struct {
	Name    string    `json:"name"`          // in its certificates and grants, and of its master
	Role    string    `json:"role"`          // "client", "worker" or "master"
	Workers []string  `json:"workers"`       // the IDs of those that it has run
	Seen    time.Time `json:"seen,omitzero"` // the last call of its agent to the present leader
}

// Hosts returns all, by name.
func (c Cluster) Hosts(ctx context.Context) ([]Member, error) {
	reply, err := ask(ctx, c, "list hosts", &api.ListHostsRequest{}, api.HostServiceClient.ListHosts)
	all := []Member{}
	for _, h := range reply.GetHosts() {
		m := Member{Name: h.GetName(), Role: h.GetRole(), Workers: append([]string{}, h.GetWorkers()...)}
		if h.GetSeenMs() != 0 {
			m.Seen = time.UnixMilli(h.GetSeenMs()).UTC()
		}
		all = append(all, m)
	}
	return all, err
}

// find returns a host, and how many there are.
func (c Cluster) find(ctx context.Context, name string) (Member, int, error) {
	all, err := c.Hosts(ctx)
	if err != nil {
		return Member{}, 0, err
	}
	for _, m := range all {
		if m.Name == name {
			return m, len(all), nil
		}
	}
	return Member{}, 0, errs.Errorf(errs.NotFound, "the cluster has no host of that name").WithHint("`millrace hosts ls` lists them")
}

// PutSecret hands a file to the hosts of all masters and workers. Without content it removes the file.
func (c Cluster) PutSecret(ctx context.Context, name string, content []byte) error {
	_, err := ask(ctx, c, "change secret", &api.PutSecretRequest{Name: name, Content: content}, api.HostServiceClient.PutSecret)
	return err
}

// NewToken returns a join token for the cluster whose authority is in a file. Admit makes it valid.
func NewToken(authorityFile string) (security.JoinToken, error) {
	all, err := security.ReadCertificates(authorityFile)
	if err != nil {
		return security.JoinToken{}, err
	}
	return security.JoinToken{Authority: security.Fingerprint(all[0].Raw), Secret: security.NewToken()}, nil
}

// Admit lets hosts of a role join by a token, for some time.
func (c Cluster) Admit(ctx context.Context, t security.JoinToken, role security.Role, life time.Duration) error {
	r := &api.CreateTokenRequest{Join: string(role), Hash: security.HashToken(t.Secret), LifeMs: life.Milliseconds()}
	_, err := leader.Ask(ctx, c.masters, "create join token", api.NewAccessServiceClient, api.AccessServiceClient.CreateToken, r)
	return err
}

// Remove shuts out a host that is gone or no longer trusted, and forgets its master and its worker.
func (c Cluster) Remove(ctx context.Context, cl *client.Client, name string) (Member, error) {
	m, _, err := c.find(ctx, name)
	if err != nil {
		return m, err
	}
	if err := removeMaster(ctx, cl, m); err != nil {
		return m, err
	}
	if err := c.deny(ctx, name); err != nil {
		return m, err
	}
	if err := forgetWorkers(ctx, cl, m); err != nil {
		return m, errs.E(errs.KindOf(err), "", "", err).WithHint("the host is shut out; finish with `millrace workers forget`")
	}
	return m, nil
}

func (c Cluster) deny(ctx context.Context, name string) error {
	_, err := ask(ctx, c, "remove host", &api.RemoveHostRequest{Name: name}, api.HostServiceClient.RemoveHost)
	return err
}

func removeMaster(ctx context.Context, cl *client.Client, m Member) error {
	if security.Role(m.Role) != security.Master {
		return nil
	}
	return unlessAbsent(cl.RemoveMaster(ctx, m.Name))
}

// forgetWorkers forgets those of a host that can no longer reach the masters, who take some seconds to notice.
func forgetWorkers(ctx context.Context, cl *client.Client, m Member) error {
	for _, id := range m.Workers {
		err := cl.ForgetWorker(ctx, id)
		for end := time.Now().Add(callRetry.Std()); errors.Is(err, errs.Busy) && time.Now().Before(end) && wait.For(ctx, retryPause) == nil; {
			err = cl.ForgetWorker(ctx, id)
		}
		if unlessAbsent(err) != nil {
			return err
		}
	}
	return nil
}
