// Package judge authorizes the callers of a gateway. A gateway reads with its own identity and
// answers many requests from its caches, so masters and workers cannot authorize its callers for
// it.
//
// Invariants:
//   - No caller may do more than the gateway itself.
//   - A refusal does not depend on what exists outside the caller's grants.
//   - Grants and keys from the masters are cached as access.Cache describes. A request fails if
//     they are neither cached nor available.
//   - While security is off, authorization makes no calls and no allocations.
package judge

import (
	"context"
	"os"
	"strconv"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Masters is the part of the SDK from which the authorizer gets grants and keys.
type Masters interface {
	OwnRights(ctx context.Context) (access.Rights, error)
	RightsOf(ctx context.Context, name string) (access.Rights, error)
	SigningKey(ctx context.Context, accessKey, day, region string) ([]byte, access.Rights, error)
}

// verifier is Masters that can check signatures of version 2, as the SDK can.
type verifier interface {
	VerifySignature(ctx context.Context, accessKey, text, signature string) (_ access.Rights, valid bool, _ error)
}

// tokenVerifier is Masters that know the holders of tokens, as the SDK does.
type tokenVerifier interface {
	VerifyToken(ctx context.Context, hash string) (access.Rights, error)
}

// Judge is a gateway's authorizer: it knows the rights of the gateway and of its callers. The
// zero value is for a gateway without security. It is safe for concurrent use, and copies share
// their state.
type Judge struct {
	security.Transport

	uid     int // of this process
	masters Masters
	rights  *access.Cache[string, access.Rights]
	keys    *access.Cache[Scope, Key]
	tokens  *access.Cache[string, access.Rights] // by their hashes
}

// itself is the key of the gateway's own rights in Judge.rights.
const itself = ""

// Scope is the credential scope of an S3 signature.
type Scope struct{ AccessKey, Day, Region string }

// Key is the signing key for one Scope, with the rights of its holder.
type Key struct {
	Signing []byte
	Holder  access.Rights
}

// New returns a gateway's authorizer. It starts no goroutines.
func New(t security.Transport, m Masters) Judge {
	return Judge{
		Transport: t, uid: os.Geteuid(), masters: m,
		rights: access.NewCache(func(ctx context.Context, name string) (access.Rights, error) {
			if name == itself {
				return m.OwnRights(ctx)
			}
			return m.RightsOf(ctx, name)
		}),
		keys: access.NewCache(func(ctx context.Context, s Scope) (k Key, err error) {
			k.Signing, k.Holder, err = m.SigningKey(ctx, s.AccessKey, s.Day, s.Region)
			return k, err
		}),
		tokens: access.NewCache(func(ctx context.Context, hash string) (access.Rights, error) {
			if v, ok := m.(tokenVerifier); ok {
				return v.VerifyToken(ctx, hash)
			}
			return access.Rights{}, errs.Unsupported
		}),
	}
}

// Key returns the signing key of a key pair that the masters keep, or errs.NotFound.
func (j Judge) Key(ctx context.Context, s Scope) (Key, error) { return j.keys.Get(ctx, s) }

// Token returns the rights of a token's holder, or errs.NotFound.
func (j Judge) Token(ctx context.Context, token string) (access.Rights, error) {
	return j.tokens.Get(ctx, security.HashToken(token))
}

// Verify has the masters check a signature of version 2 by a key pair that they keep, and returns
// the rights of its holder. Nothing is cached. An unknown key is errs.NotFound.
func (j Judge) Verify(ctx context.Context, accessKey, text, signature string) (_ access.Rights, valid bool, _ error) {
	if v, ok := j.masters.(verifier); ok {
		return v.VerifySignature(ctx, accessKey, text, signature)
	}
	return access.Rights{}, false, errs.Unsupported
}

// Holder returns an authenticated caller that has these rights. On error it returns a Caller
// without rights, for the audit log; so do Nameless and User.
func (j Judge) Holder(ctx context.Context, from string, r access.Rights) (Caller, error) {
	c := j.Stranger(from)
	c.rights.Name = r.Name
	own, err := j.rights.Get(ctx, itself)
	if err == nil {
		c.rights, c.gateway = r, own
	}
	return c, err
}

// Stranger returns an unauthenticated caller, which may do nothing.
func (j Judge) Stranger(from string) Caller { return Caller{through: j.Transport, from: from} }

// Nameless returns an anonymous caller. It has the rights of access.Everyone where security is
// required, and otherwise those of the gateway.
func (j Judge) Nameless(ctx context.Context, from string) (Caller, error) {
	switch {
	case !j.On():
		return Caller{free: true}, nil
	case j.Required():
		return j.named(ctx, from, access.Everyone)
	default:
		return j.Holder(ctx, from, access.All(""))
	}
}

// User returns the caller for a local user whose uid the kernel has reported.
func (j Judge) User(ctx context.Context, uid int) (Caller, error) {
	if !j.On() {
		return Caller{free: true}, nil
	}
	from := "uid " + strconv.Itoa(uid)
	switch name, listed := j.LocalName(uid); {
	case listed:
		return j.named(ctx, from, name)
	case uid == j.uid: // this user can read the gateway's key anyway
		return j.Holder(ctx, from, access.All(j.Identity().Name))
	default:
		return j.Nameless(ctx, from)
	}
}

// HasOwnGrants reports whether grants decide what a local user may do. If not, any user gets the
// gateway's rights, which is not enough to authorize writes.
func (j Judge) HasOwnGrants(uid int) bool {
	if !j.On() {
		return false
	}
	_, listed := j.LocalName(uid)
	return listed || j.Required()
}

// KnowsByUID reports whether a caller needs neither TLS nor a token or key, even where security is required:
// it is a user of this host whom security.local_users names. Others may be proxies for other hosts.
func (j Judge) KnowsByUID(u access.LocalUser) bool {
	_, listed := j.LocalName(u.UID)
	return listed && u.Name != "" && u.UID >= 0 && j.On()
}

// AdmitUser refuses a user whom a private gateway excludes, and who has no grants of their own.
func (j Judge) AdmitUser(u access.LocalUser) error {
	if u.Excluded && u.Name != "" && j.HasOwnGrants(u.UID) {
		return nil
	}
	return u.Admit()
}

func (j Judge) named(ctx context.Context, from, name string) (Caller, error) {
	r, err := j.rights.Get(ctx, name)
	if err != nil {
		return j.Stranger(from), err
	}
	return j.Holder(ctx, from, r)
}
