// Package judge says what the callers of a gateway may do. A gateway reads with its own
// identity and answers much from what it has kept, so neither masters nor workers can judge
// its callers for it.
//
// Invariants:
//   - Nobody may do more than the gateway itself.
//   - A refusal does not depend on what exists beyond the caller's grants.
//   - The masters' answers are used for as long as access.Cache says. Without one, a request
//     fails.
//   - While security is off, nobody is asked and nothing is allocated.
package judge

import (
	"context"
	"errors"
	"os"
	"strconv"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Masters are the questions that a Judge asks, as the SDK has them.
type Masters interface {
	OwnRights(ctx context.Context) (access.Rights, error)
	RightsOf(ctx context.Context, name string) (access.Rights, error)
	SigningKey(ctx context.Context, accessKey, day, region string) ([]byte, access.Rights, error)
}

// Judge knows the rights of a gateway and of its callers. The zero value is that of a
// gateway without security. It is safe for concurrent use, and copies are the same Judge.
type Judge struct {
	security.Transport

	uid    int // of this process
	rights *access.Cache[string, access.Rights]
	keys   *access.Cache[Scope, Key]
}

// itself stands for the gateway among the names.
const itself = ""

// Scope is what a signature for S3 says of its key.
type Scope struct{ AccessKey, Day, Region string }

// Key signs within one Scope.
type Key struct {
	Signing []byte
	Holder  access.Rights
}

// New returns the Judge of a gateway. It starts nothing.
func New(t security.Transport, m Masters) Judge {
	return Judge{
		Transport: t, uid: os.Geteuid(),
		rights: access.NewCache(func(ctx context.Context, name string) (r access.Rights, err error) {
			if name == itself {
				r, err = m.OwnRights(ctx)
			} else {
				r, err = m.RightsOf(ctx, name)
			}
			if errors.Is(err, errs.Unsupported) && !t.Required() {
				return access.All(name), nil // an earlier release leads, which knows no grants
			}
			return r, err
		}),
		keys: access.NewCache(func(ctx context.Context, s Scope) (k Key, err error) {
			k.Signing, k.Holder, err = m.SigningKey(ctx, s.AccessKey, s.Day, s.Region)
			return k, err
		}),
	}
}

// Key returns a signing key of a pair that the masters keep; errs.NotFound if they have none.
func (j Judge) Key(ctx context.Context, s Scope) (Key, error) { return j.keys.Get(ctx, s) }

// Holder returns the caller who has proved that he has these rights. Like the methods
// below, it returns beside an error a Caller who may do nothing, for the audit log.
func (j Judge) Holder(ctx context.Context, from string, r access.Rights) (Caller, error) {
	c := j.Stranger(from)
	c.rights.Name = r.Name
	own, err := j.rights.Get(ctx, itself)
	if err == nil {
		c.rights, c.gateway = r, own
	}
	return c, err
}

// Stranger returns a caller who may do nothing.
func (j Judge) Stranger(from string) Caller { return Caller{through: j.Transport, from: from} }

// Nameless returns a caller who is let in and has no name. Where security is required he has
// the rights of access.Everyone, and elsewhere those of the gateway.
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

// User returns the caller who is a user of this host, by the kernel's word.
func (j Judge) User(ctx context.Context, uid int) (Caller, error) {
	if !j.On() {
		return Caller{free: true}, nil
	}
	from := "uid " + strconv.Itoa(uid)
	switch name, listed := j.LocalName(uid); {
	case listed:
		return j.named(ctx, from, name)
	case uid == j.uid: // he can read the gateway's key
		return j.Holder(ctx, from, access.All(j.Identity().Name))
	default:
		return j.Nameless(ctx, from)
	}
}

// HasOwnGrants reports whether grants say what a user of this host may do. If not, he is let in
// with the gateway's rights whoever he is, which is not enough for writing.
func (j Judge) HasOwnGrants(uid int) bool {
	if !j.On() {
		return false
	}
	_, listed := j.LocalName(uid)
	return listed || j.Required()
}

func (j Judge) named(ctx context.Context, from, name string) (Caller, error) {
	r, err := j.rights.Get(ctx, name)
	if err != nil {
		return j.Stranger(from), err
	}
	return j.Holder(ctx, from, r)
}
