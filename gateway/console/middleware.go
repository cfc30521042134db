package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
)

// handler answers a request, or returns an error before it has written anything.
type handler func(http.ResponseWriter, *http.Request) error

// protected refuses cross-site requests, sets the security headers, and writes h's error.
func (s *Server) protected(h handler) http.HandlerFunc {
	origins := http.NewCrossOriginProtection()
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentPolicy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		err := cmp.Or(s.checkHost(r), origins.Check(r), checkSite(r))
		if err != nil {
			err = s.security.Refuse(daemon.CallerOf(r), r.Pattern, "", errs.E(errs.Permission, "", "", err))
		} else {
			err = h(w, r)
		}
		if err != nil {
			writeProblem(w, err)
		}
	}
}

// checkHost refuses unknown host names, which prevents DNS rebinding. Over TLS, the browser has
// checked the name against the certificate.
func (s *Server) checkHost(r *http.Request) error {
	name := strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), ".")
	known := slices.ContainsFunc(s.hostNames, func(own string) bool { return strings.EqualFold(own, name) })
	if known || net.ParseIP(name) != nil || daemon.CallerOf(r).TLS {
		return nil
	}
	return fmt.Errorf("this master does not know %.100q as its name: use its IP address, or add the name to master.console.host_names", name)
}

// checkSite keeps other sites from sending even a GET to the API. They could not read the
// answer, but some have whole buckets listed.
func checkSite(r *http.Request) error {
	site := r.Header.Get("Sec-Fetch-Site")
	if strings.HasPrefix(r.URL.Path, apiRoot) && (site == "cross-site" || site == "same-site") {
		return errors.New("a page of another site has sent this request")
	}
	return nil
}

// asCaller runs h with a context whose calls have the rights of the request's sender.
func (s *Server) asCaller(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		caller := daemon.CallerOf(r)
		s.security.NotePlain(caller)
		token, err := s.bearerToken(caller, r.Header.Get("Authorization"))
		if err != nil {
			return statusError{errs.E(errs.Permission, "", "", err), http.StatusUnauthorized}
		}
		if token == "" && caller.Identity.Role == "" && caller.User.Excluded {
			return s.exclude(r, caller)
		}
		// A token does not count here: it is not verified yet, and anybody can make up many.
		user := cmp.Or(caller.Identity.Name, fairshare.UserIn(r.Context()))
		if !s.underWay.TryAcquire(user) {
			return errs.E(errs.Throttled, "", "", fmt.Errorf("%d requests are under way", maxRequests)).WithHint("try again in a moment")
		}
		defer s.underWay.Release(user)
		ctx, cancel := context.WithTimeout(security.OnBehalfOf(r.Context(), caller, token), requestTime)
		defer cancel()
		if r.ContentLength < 0 || r.ContentLength > smallBody {
			if !s.large.AcquireWithin(ctx, user, largeBodyWait) {
				return errs.E(errs.Throttled, "", "", fmt.Errorf("%d large requests are under way", maxLargeBodies)).WithHint("try again in a moment")
			}
			defer s.large.Release(user)
		}
		err = h(w, r.WithContext(ctx))
		if errs.KindOf(err) == errs.Permission {
			// Any authenticated caller may list the masters, so this tells a wrong token from a
			// missing grant.
			if _, unknown := s.client.Masters(ctx); errs.KindOf(unknown) == errs.Permission {
				return statusError{err, http.StatusUnauthorized}
			}
		}
		return err
	}
}

// exclude refuses a caller whom a private master does not serve. The status 401 makes the console ask for
// a token, which helps only while security is on.
func (s *Server) exclude(r *http.Request, c security.Caller) error {
	err := s.security.Refuse(c, r.Pattern, "", c.User.Admit())
	if s.security.On() {
		return statusError{err, http.StatusUnauthorized}
	}
	return err
}

// bearerToken returns the caller's token, if any, and refuses a request without the required
// credentials. The masters verify the token. Schemes other than Bearer are ignored: they are
// meant for a reverse proxy.
func (s *Server) bearerToken(c security.Caller, authorization string) (string, error) {
	scheme, token, _ := strings.Cut(authorization, " ")
	bearer := s.security.On() && strings.EqualFold(scheme, "Bearer")
	switch {
	case c.Refused != nil:
		return "", c.Refused
	case !bearer && s.security.Required() && c.Identity.Role == "":
		return "", errors.New("this cluster needs a certificate, or a token in the header `Authorization: Bearer TOKEN`")
	case !bearer:
		return "", nil
	case !c.TLS:
		return "", errors.New("tokens are accepted only over https")
	case !security.IsToken(token):
		return "", errors.New("this is not a token from `millrace tokens create`")
	}
	return token, nil
}
