package webhdfs

import (
	"context"
	"errors"
	"net/http"

	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/peercred"
	"millrace/internal/security"
)

// caller is who makes a request.
type caller struct {
	judge.Caller

	token, name string // empty without a token
	uid         int    // peercred.Unknown for a caller with a token, or on another host
	// ceiling limits a caller to whom no grants apply, and is nil for others.
	ceiling *access.Rights
	account *access.Account // nil if modes do not apply
	share   string          // whose share of the limits the request takes
	// onlyHere says that the gateways of other hosts would refuse the caller.
	onlyHere bool
}

func (c *caller) check(l access.Level, p string) error {
	if l == access.Write {
		return c.authorize(access.Change{Path: p})
	}
	return c.Check(l, p)
}

// authorize refuses a change that the caller may not make.
func (c *caller) authorize(change access.Change) error {
	switch {
	case c.ceiling == nil:
	case c.uid == peercred.Unknown:
		return errs.E(errs.Permission, "write", change.Path, errors.New("callers from other hosts only read unless they have a token")).
			WithHint("write through a gateway on your own host, or use swebhdfs:// with a token (docs/hadoop.md)")
	default:
		if err := c.ceiling.Authorize(change); err != nil {
			return err
		}
	}
	return c.Authorize(change)
}

// alias names a caller without a token to the masters.
func (c *caller) alias() string { return access.LocalName(c.uid) }

// callers identifies the callers of requests.
type callers struct {
	judge judge.Judge
	http  *httpd.Server
}

// identify sets the caller of a request, or refuses it.
func (cs callers) identify(ctx context.Context, c *call) error {
	peer := httpd.PeerOf(ctx)
	c.who.uid, c.who.share = peercred.Unknown, fairshare.UserIn(ctx)
	if !cs.judge.On() {
		return cs.byUID(ctx, c)
	}
	token, err := c.token()
	switch {
	case peer.TLS && peer.Refused != nil:
		return peer.Refused
	case err != nil:
		return err
	case token == "" && cs.judge.KnowsByUID(httpd.UserOf(ctx)):
	case !peer.TLS && (token != "" || peer.Refused != nil):
		return errs.Errorf(errs.Permission, "this needs TLS").WithHint("use swebhdfs://, and trust the cluster's " + security.AuthorityFile)
	case token != "":
		return cs.byToken(ctx, c, token)
	case cs.judge.Required():
		return errs.Errorf(errs.Permission, "security is required here, and the request has no delegation token").
			WithHint("docs/hadoop.md says how to make one of `millrace tokens create`")
	}
	cs.judge.NotePlain(peer)
	return cs.byUID(ctx, c)
}

func (cs callers) byUID(ctx context.Context, c *call) (err error) {
	user := httpd.UserOf(ctx)
	if err := cs.judge.AdmitUser(user); err != nil {
		return err
	}
	c.who.account, c.who.onlyHere = cs.judge.AccountOf(user), !cs.judge.ServesAnyHost()
	if user.Name != "" && user.UID != peercred.Unknown {
		c.who.uid = user.UID
		if !cs.judge.HasOwnGrants(user.UID) {
			c.who.ceiling = new(user.Rights())
		}
		c.who.Caller, err = cs.judge.User(ctx, user.UID)
		c.who.account = c.who.Account(c.who.account)
		return err
	}
	c.who.ceiling = new(access.Rights)
	c.who.Caller, err = cs.judge.Nameless(ctx, c.r.RemoteAddr)
	return err
}

// byToken takes a slot, since anybody can cause a call to the masters.
func (cs callers) byToken(ctx context.Context, c *call, token string) error {
	if err := cs.http.Enter(ctx, c.who.share, false); err != nil {
		return err
	}
	holder, err := cs.judge.Token(ctx, token)
	if cs.http.Leave(c.who.share, false); errors.Is(err, errs.NotFound) {
		return invalidToken("the token is unknown, revoked or expired")
	} else if err != nil {
		return err
	}
	c.who.token, c.who.name, c.who.share = token, holder.Name, "token of "+holder.Name
	c.who.Caller, err = cs.judge.Holder(ctx, c.r.RemoteAddr, holder)
	return err
}

func invalidToken(why string) error {
	return thrown{
		errs.Errorf(errs.Permission, "%s", why).WithHint("`millrace tokens create` makes a new one"),
		exception{"org.apache.hadoop.security.token.SecretManager$InvalidToken", http.StatusForbidden},
	}
}
