package authz

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Service implements api.AccessServiceServer: grants, tokens and the access tokens that
// workers check ("passes" in the API).
type Service struct {
	api.UnimplementedAccessServiceServer

	Raft Raft
	// Leases are revoked by each change of access; see dirlease.Table.
	Leases interface {
		AwaitRevoked(ctx context.Context) error
	}
	// Invalidate returns when mounts have forgotten what they knew at and below a path.
	Invalidate func(ctx context.Context, p string)
	Security   security.Transport
	Now        func() time.Time
}

var (
	validHash    = regexp.MustCompile(`^[0-9a-f]{64}$`)
	validSecret  = regexp.MustCompile(`^[0-9A-Za-z_]{40,128}$`)
	validTokenID = regexp.MustCompile(`^MR[0-9A-F]{18}$`)
)

// tokenID returns the ID of a token by the hash of its secret. It looks like an access key.
func tokenID(hash string) string { return "MR" + strings.ToUpper(hash[:min(len(hash), 18)]) }

func newTokenID(r *api.CreateTokenRequest) string {
	return tokenID(cmp.Or(r.GetHash(), security.HashToken(r.GetS3Secret())))
}

func tokenProto(t fsm.Token) *api.Token {
	return &api.Token{Id: t.ID, Name: t.Name, S3: t.S3Secret != "", Join: t.Join, CreatedMs: t.CreatedMillis, ExpiresMs: t.ExpiresMillis}
}

// GetPass implements api.AccessServiceServer.
func (s *Service) GetPass(ctx context.Context, _ *api.GetPassRequest) (*api.GetPassReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	c := CallerOf(ctx)
	if c.Anonymous { // an empty name tells clients so
		return &api.GetPassReply{Rights: wire.FromRights(access.Rights{Grants: c.Rights.Grants})}, nil
	}
	now, life := s.Now(), security.PassLife
	if c.until != 0 {
		life = min(life, convert.Time(c.until).Sub(now))
	}
	token, err := s.Security.SignPass(security.Pass{Rights: c.Rights, Expiry: now.Add(life)})
	return &api.GetPassReply{Pass: token, ValidMs: life.Milliseconds(), Rights: wire.FromRights(c.Rights), Role: string(c.Identity.Role)}, err
}

// RightsOf implements api.AccessServiceServer.
func (s *Service) RightsOf(ctx context.Context, r *api.RightsOfRequest) (*api.Rights, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return wire.FromRights(s.Raft.State().Access.RightsOf(r.GetName())), nil
}

// SigningKey implements api.AccessServiceServer.
func (s *Service) SigningKey(ctx context.Context, r *api.SigningKeyRequest) (*api.SigningKeyReply, error) {
	const day = 24 * time.Hour
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	now := s.Now()
	// A presigned URL holds for a week, and a clock may be a little ahead at midnight.
	if asked, err := time.Parse("20060102", r.GetDay()); err != nil || asked.After(now.Add(time.Hour)) || asked.Before(now.Add(-8*day)) {
		return nil, errs.E(errs.Invalid, "", "", errors.New("a signing key is for a day from a week ago until today"))
	}
	secret, rights, err := s.keyPair(r.GetAccessKey())
	if err != nil {
		return nil, err
	}
	return &api.SigningKeyReply{Key: security.S3SigningKey(secret, r.GetDay(), r.GetRegion()), Rights: rights}, nil
}

// VerifySignature implements api.AccessServiceServer.
func (s *Service) VerifySignature(ctx context.Context, r *api.VerifySignatureRequest) (*api.VerifySignatureReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	secret, rights, err := s.keyPair(r.GetAccessKey())
	if err != nil || !security.IsS3SignatureV2(secret, string(r.GetText()), string(r.GetSignature())) {
		return &api.VerifySignatureReply{}, err
	}
	return &api.VerifySignatureReply{Rights: rights}, nil
}

// VerifyToken implements api.AccessServiceServer.
func (s *Service) VerifyToken(ctx context.Context, r *api.VerifyTokenRequest) (*api.Rights, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	st := s.Raft.State()
	t, valid := FindToken(st, r.GetHash(), s.Now())
	if !valid || t.Join != "" {
		return nil, errs.E(errs.NotFound, "", "", errors.New("the token is unknown, revoked or expired"))
	}
	return wire.FromRights(st.Access.RightsOf(t.Name)), nil
}

// keyPair returns the secret of an S3 access key, and the rights of its holder.
func (s *Service) keyPair(accessKey string) (secret string, _ *api.Rights, _ error) {
	all := s.Raft.State().Access
	t := all.Tokens[accessKey]
	if t.S3Secret == "" || t.ExpiredAt(s.Now().UnixMilli()) {
		return "", nil, errs.E(errs.NotFound, "", "", errors.New("the access key is unknown, revoked or expired"))
	}
	return t.S3Secret, wire.FromRights(all.RightsOf(t.Name)), nil
}

// change commits a command about access.
func (s *Service) change(ctx context.Context, c fsm.Command) error {
	if err := s.Raft.Confirm(ctx); err != nil {
		return err
	}
	if _, err := s.Raft.Apply(ctx, c); err != nil {
		return err
	}
	return s.Leases.AwaitRevoked(ctx)
}

// SetGrant implements api.AccessServiceServer.
func (s *Service) SetGrant(ctx context.Context, r *api.SetGrantRequest) (*api.SetGrantReply, error) {
	g := r.GetGrant()
	if err := cmp.Or(access.CheckName(r.GetName()), namespace.CheckPath(string(g.GetPath()))); err != nil {
		return nil, err
	}
	if g.GetLevel() > uint32(access.Admin) {
		return nil, errs.E(errs.Invalid, "", "", errors.New("the level is not known to this release"))
	}
	c := &fsm.SetGrant{Name: r.GetName(), Grant: fsm.Grant{Level: access.Level(g.GetLevel()), Path: fsm.Path(g.GetPath())}}
	if err := s.change(ctx, fsm.Command{Key: r.GetIdempotencyKey(), SetGrant: c}); err != nil {
		return nil, err
	}
	if _, isHost := s.Raft.State().Hosts.Joined[c.Name]; isHost && c.Grant.Level >= access.Write {
		s.Invalidate(ctx, string(c.Grant.Path)) // its mount remembers where it may not write
	}
	return &api.SetGrantReply{}, nil
}

// ListGrants implements api.AccessServiceServer.
func (s *Service) ListGrants(ctx context.Context, _ *api.ListGrantsRequest) (*api.ListGrantsReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	all, reply := s.Raft.State().Access.Grantees, &api.ListGrantsReply{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		reply.Names = append(reply.Names, wire.FromRights(all[name].Rights()))
	}
	return reply, nil
}

// CreateToken implements api.AccessServiceServer.
func (s *Service) CreateToken(ctx context.Context, r *api.CreateTokenRequest) (*api.Token, error) {
	if err := checkHolder(r); err != nil {
		return nil, err
	}
	t := fsm.Token{ID: newTokenID(r), Name: r.GetName(), Join: r.GetJoin(), Hash: r.GetHash(), S3Secret: r.GetS3Secret(), CreatedMillis: s.Now().UnixMilli()}
	one := validHash.MatchString(t.Hash) && t.S3Secret == "" || t.Hash == "" && validSecret.MatchString(t.S3Secret)
	if !one || r.GetLifeMs() < 0 {
		return nil, errs.E(errs.Invalid, "", "", errors.New("want either a hash or a secret for S3, and a life that is not negative"))
	}
	if r.GetLifeMs() > 0 {
		t.ExpiresMillis = t.CreatedMillis + r.GetLifeMs()
	}
	return tokenProto(t), s.change(ctx, fsm.Command{Key: t.ID, CreateToken: &t})
}

// checkHolder checks for whom a new token is.
func checkHolder(r *api.CreateTokenRequest) error {
	switch {
	case r.GetJoin() == "":
		return access.CheckName(r.GetName())
	case !security.Role(r.GetJoin()).Includes(security.Client) || r.GetLifeMs() == 0 || r.GetName()+r.GetS3Secret() != "":
		return errs.Errorf(errs.Invalid, "a join token has the role client, worker or master, a validity period, and no name")
	}
	return nil
}

// RevokeToken implements api.AccessServiceServer.
func (s *Service) RevokeToken(ctx context.Context, r *api.RevokeTokenRequest) (*api.RevokeTokenReply, error) {
	if !validTokenID.MatchString(r.GetId()) {
		return nil, errs.E(errs.Invalid, "", "", errors.New("want the ID of a token, as `millrace tokens ls` shows it"))
	}
	return &api.RevokeTokenReply{}, s.change(ctx, fsm.Command{Key: r.GetIdempotencyKey(), RevokeToken: &fsm.RevokeToken{ID: r.GetId()}})
}

// ListTokens implements api.AccessServiceServer.
func (s *Service) ListTokens(ctx context.Context, _ *api.ListTokensRequest) (*api.ListTokensReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	reply := &api.ListTokensReply{}
	for _, t := range s.Raft.State().Access.Tokens {
		reply.Tokens = append(reply.Tokens, tokenProto(t))
	}
	slices.SortFunc(reply.Tokens, func(a, b *api.Token) int {
		return cmp.Or(cmp.Compare(a.GetCreatedMs(), b.GetCreatedMs()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return reply, nil
}
