package s3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
)

var (
	// clusterKey is the form of the access keys of `millrace tokens create --s3`. The masters
	// are asked for no others: programs come with their keys for the origin, too.
	clusterKey = regexp.MustCompile(`^MR[0-9A-F]{18}$`)
	// validRegion bounds what an unauthenticated caller can get sent to the masters and cached.
	validRegion = regexp.MustCompile(`^[[:print:]]{0,64}$`)
)

// authenticate identifies the caller, or refuses the request.
func (s *Server) authenticate(ctx context.Context, c *call) (err error) {
	user := httpd.UserOf(ctx)
	known := s.authorizer.KnowsByUID(user)
	if s.authorizer.On() {
		peer := httpd.PeerOf(ctx)
		switch {
		case peer.Refused != nil && peer.TLS:
			return peer.Refused
		case peer.Refused != nil && !known:
			return denied("Plain connections are refused, since security is required here. " +
				"Use https:// in the endpoint, with the cluster's " + security.AuthorityFile + " as AWS_CA_BUNDLE.")
		}
		s.authorizer.NotePlain(peer)
		c.encrypted = peer.TLS
		if named, err := s.byClusterKey(ctx, c); named {
			return err
		}
	}
	c.account = s.authorizer.AccountOf(user)
	switch {
	case s.keys != nil || s.authorizer.Required() && !known:
		c.sig, err = s.keys.check(c.r, &c.target, time.Now())
		c.account = c.account.AsWriter() // a key of the file names nobody
	case known:
		if err = s.checkHost(c.r); err == nil {
			c.who, err = s.authorizer.User(ctx, user.UID)
		}
		return err
	default:
		err = cmp.Or(s.checkHost(c.r), user.Admit())
	}
	if err == nil {
		c.who, err = s.authorizer.Nameless(ctx, c.r.RemoteAddr)
	}
	return err
}

// byClusterKey authenticates a request by a key that the masters keep, and reports whether the
// request names such a key.
func (s *Server) byClusterKey(ctx context.Context, c *call) (named bool, err error) {
	sig, err := findSignature(c.r, &c.target)
	if !clusterKey.MatchString(sig.accessKey) {
		return false, nil
	}
	if _, inFile := s.keys.secret(sig.accessKey); inFile {
		return false, nil
	}
	if err != nil {
		return true, err
	}
	holder, err := s.verifyByMasters(ctx, c, &sig)
	switch {
	case errors.Is(err, errs.NotFound):
		return true, unknownKey()
	case s.keys == nil && s.authorizer.Mode() == security.Permissive && errors.Is(err, errs.Permission):
		// The masters give this gateway no keys, as happens while security is being turned off.
		// The request is served as if it were unsigned.
		return false, nil
	case err != nil:
		return true, err
	}
	c.sig = &sig
	c.who, err = s.authorizer.Holder(ctx, c.r.RemoteAddr, holder)
	return true, err
}

// verifyByMasters verifies a signature by a key that the masters keep, and returns the rights of
// its holder. It takes a slot, since anybody can cause a call to them.
func (s *Server) verifyByMasters(ctx context.Context, c *call, sig *signature) (access.Rights, error) {
	if err := sig.checkTime(time.Now()); err != nil {
		return access.Rights{}, err
	}
	if sig.v2 == nil && !validRegion.MatchString(sig.region()) {
		return access.Rights{}, invalid("AuthorizationHeaderMalformed", "The region of the signature must be at most 64 characters of ASCII.")
	}
	peer := fairshare.UserIn(ctx)
	if err := s.enter(ctx, peer, false); err != nil {
		return access.Rights{}, err
	}
	defer s.http.Leave(peer, false)
	if sig.v2 != nil {
		holder, valid, err := s.authorizer.Verify(ctx, sig.accessKey, sig.v2.text, sig.value)
		if err == nil && !valid {
			err = wrongSignature()
		}
		return holder, err
	}
	// The parts are copied, so that the cache does not hold on to whole headers.
	key, err := s.authorizer.Key(ctx, judge.Scope{AccessKey: strings.Clone(sig.accessKey), Day: strings.Clone(sig.day()), Region: strings.Clone(sig.region())})
	if err == nil {
		err = sig.verify(key.Signing, c.r, c.query)
	}
	return key.Holder, err
}

// audit records a failed request in the audit log, if it was refused.
func (c *call) audit(err error) {
	if status := apiErrorOf(err).status; status == http.StatusForbidden || !c.authenticated && status < http.StatusInternalServerError {
		c.who.Refused(string(c.op), "s3://"+c.bucket+"/"+c.key, err)
	}
}
