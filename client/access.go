package client

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/leader"
	"millrace/internal/security"
)

// Secure has the client speak TLS alone, as the user whose files are in a directory: ca.crt,
// and a certificate of `millrace certs issue` or a file "token". Changes of the files are
// taken over while the client lives.
func (c *Config) Secure(dir string, log *slog.Logger) (err error) {
	cfg := security.DefaultConfig()
	cfg.Mode, cfg.Dir = security.Required, dir
	c.Security, err = security.Open(cfg, security.Admin, log)
	return err
}

// Grant lets a name do something at and below a path.
type Grant struct {
	Name  string `json:"name"`  // "everyone" stands for all who are known
	Level string `json:"level"` // "read", "load", "write" or "admin"; each includes those before
	Path  string `json:"path"`
}

// Caller is who the masters take a client for.
type Caller struct {
	Name   string  `json:"name"` // empty: nobody in particular, where security is not required
	Role   string  `json:"role"`
	Grants []Grant `json:"grants"`
}

// Token is a token, or a key pair for the S3 gateway.
type Token struct {
	ID      string    `json:"id"` // of a key pair, its access key
	Name    string    `json:"name"`
	S3      bool      `json:"s3"`             // it is a key pair
	Join    string    `json:"join,omitempty"` // of a join token, the role of the hosts that it admits
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires,omitzero"`
	// Secret is set by CreateToken alone, and cannot be had again.
	Secret string `json:"secret,omitempty"`
}

// TokenOptions say what CreateToken makes.
type TokenOptions struct {
	S3   bool
	Life time.Duration // 0: until it is revoked
}

// MemberSecurity is how far a master or worker is with security.
type MemberSecurity struct {
	Member  string    `json:"member"`
	Mode    string    `json:"mode"`             // "off", "permissive" or "required"
	Expires time.Time `json:"expires,omitzero"` // its certificate
	Plain   []string  `json:"plain"`            // hosts that it has lately served without TLS
}

// askAccess makes one call of the masters' AccessService.
func askAccess[Request, Reply any](ctx context.Context, m *leader.Masters, op string, r Request,
	method func(api.AccessServiceClient, context.Context, Request, ...grpc.CallOption) (Reply, error),
) (Reply, error) {
	return leader.Ask(ctx, m, op, api.NewAccessServiceClient, method, r)
}

// WhoAmI says who the masters take this client for, and what it may do.
func (c *Client) WhoAmI(ctx context.Context) (Caller, error) {
	reply, err := askAccess(ctx, c.masters, "ask who this is", &api.GetPassRequest{}, api.AccessServiceClient.GetPass)
	return Caller{Name: reply.GetRights().GetName(), Role: reply.GetRole(), Grants: grantsOf(reply.GetRights())}, err
}

// Grant enters a grant, in place of the one that its name has at its path.
func (c *Client) Grant(ctx context.Context, g Grant) error {
	level, err := access.ParseLevel(g.Level)
	if err != nil {
		return err
	}
	return c.setGrant(ctx, "grant", g.Name, level, g.Path)
}

// Revoke takes back the grant that a name has at a path.
func (c *Client) Revoke(ctx context.Context, name, p string) error {
	return c.setGrant(ctx, "revoke", name, 0, p)
}

func (c *Client) setGrant(ctx context.Context, op, name string, level access.Level, p string) error {
	p, err := clean(op, p)
	if err != nil {
		return err
	}
	r := &api.SetGrantRequest{Name: name, Grant: &api.Grant{Level: uint32(level), Path: []byte(p)}, IdempotencyKey: rand.Text()}
	_, err = askAccess(ctx, c.masters, op, r, api.AccessServiceClient.SetGrant)
	return err
}

// Grants returns all grants, by name and path.
func (c *Client) Grants(ctx context.Context) ([]Grant, error) {
	reply, err := askAccess(ctx, c.masters, "list grants", &api.ListGrantsRequest{}, api.AccessServiceClient.ListGrants)
	return grantsOf(reply.GetNames()...), err
}

// CreateToken makes a secret whose holder has the grants of a name.
func (c *Client) CreateToken(ctx context.Context, name string, o TokenOptions) (Token, error) {
	secret, r := security.NewToken(), &api.CreateTokenRequest{Name: name, LifeMs: (o.Life + time.Millisecond - 1).Milliseconds()}
	if o.S3 {
		r.S3Secret = secret
	} else {
		r.Hash = security.HashToken(secret)
	}
	reply, err := askAccess(ctx, c.masters, "create token", r, api.AccessServiceClient.CreateToken)
	if err != nil {
		return Token{}, err
	}
	t := tokenOf(reply)
	t.Secret = secret
	return t, nil
}

// RevokeToken ends a token or a key pair.
func (c *Client) RevokeToken(ctx context.Context, id string) error {
	_, err := askAccess(ctx, c.masters, "revoke token", &api.RevokeTokenRequest{Id: id, IdempotencyKey: rand.Text()}, api.AccessServiceClient.RevokeToken)
	return err
}

// Tokens returns all tokens and key pairs, oldest first, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]Token, error) {
	reply, err := askAccess(ctx, c.masters, "list tokens", &api.ListTokensRequest{}, api.AccessServiceClient.ListTokens)
	out := []Token{}
	for _, t := range reply.GetTokens() {
		out = append(out, tokenOf(t))
	}
	return out, err
}

func grantsOf(names ...*api.Rights) []Grant {
	out := []Grant{}
	for _, r := range names {
		for _, g := range r.GetGrants() {
			out = append(out, Grant{Name: r.GetName(), Level: access.Level(g.GetLevel()).String(), Path: string(g.GetPath())})
		}
	}
	return out
}

func tokenOf(t *api.Token) Token {
	return Token{ID: t.GetId(), Name: t.GetName(), S3: t.GetS3(), Join: t.GetJoin(), Created: timeOrZero(t.GetCreatedMs()), Expires: timeOrZero(t.GetExpiresMs())}
}

func securityOf(members []*api.MemberSecurity) (out []MemberSecurity) {
	for _, m := range members {
		out = append(out, MemberSecurity{Member: m.GetMember(), Mode: m.GetMode(), Expires: timeOrZero(m.GetExpiresMs()), Plain: append([]string{}, m.GetPlain()...)})
	}
	return out
}

// timeOrZero converts Unix ms, of which 0 is no time.
func timeOrZero(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}
