package localgw

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/hosts"
)

// TestClosedToStrangers tries every port and socket of a cluster with certificates that listens on all addresses.
func TestClosedToStrangers(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Root, testenv.Namespaces)
	far, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, far.Close()) })
	must.OK(t, far.Add(t.Context(), farHost))
	for _, mode := range []string{security.Auto, security.Required} {
		t.Run(mode, func(t *testing.T) {
			if mode != security.Auto {
				testmode.Long(t)
			}
			newClosedSite(t, mode, far).check(t, mode)
		})
	}
}

type closedSite struct {
	*upSite

	ca  *securitytest.Authority
	far *hosts.Network
}

func newClosedSite(t *testing.T, mode string, far *hosts.Network) closedSite {
	t.Helper()
	ca, dir := securitytest.New(t), t.TempDir()
	for _, role := range []security.Role{security.Master, security.Worker, security.Gateway, security.Admin} {
		must.OK(t, ca.Issue(dir, role, "host", securitytest.Life))
	}
	s := newUpSite(t, []string{
		"MILLRACE_SECURITY_MODE=" + mode, "MILLRACE_SECURITY_DIR=" + dir, "MILLRACE_SECURITY_LOCAL_ROOTS=" + filepath.Dir(dir),
		"MILLRACE_GATEWAY_S3_LISTEN=0.0.0.0:0", "MILLRACE_GATEWAY_WEBHDFS_LISTEN=0.0.0.0:0",
	}, "--listen", "0.0.0.0")
	for _, name := range []string{"host", "guest"} {
		must.OK(t, failure(s.Run(t.Context(), "access", "grant", name, "admin", "/")))
	}
	s.admin = ca.Transport(security.Admin, "root")
	return closedSite{s, ca, far}
}

// plain returns a caller without TLS, on the other host or on this one.
func (s closedSite) plain(uid int, isFar bool) caller {
	u := caller{master: hosts.ClientAddress + s.Masters[strings.LastIndex(s.Masters, ":"):], uid: uid}
	if isFar {
		u.far = s.far
	}
	return u
}

// with gives a caller the files of cfg, and trust in the cluster.
func (s closedSite) with(t *testing.T, u caller, cfg security.Config) caller {
	t.Helper()
	must.OK(t, s.ca.Trust(cfg.Dir))
	must.OK(t, errors.Join(os.Chmod(cfg.Dir, 0o755), os.Chmod(filepath.Join(cfg.Dir, security.AuthorityFile), 0o644)))
	role := security.Admin
	for _, member := range []security.Role{security.Master, security.Worker} {
		if _, err := os.Stat(filepath.Join(cfg.Dir, string(member)+".crt")); err == nil {
			role = member
		}
	}
	u.dir, u.through = cfg.Dir, securitytest.Open(t, cfg, role)
	return u
}

// guest gives a caller a token, an S3 key and an access token that allow everything for a time.
func (s closedSite) guest(t *testing.T, u caller, valid time.Duration) caller {
	t.Helper()
	token, err := s.Run(t.Context(), "tokens", "create", "guest", "--valid", valid.String())
	must.OK(t, err)
	pair, err := s.Run(t.Context(), "tokens", "create", "guest", "--s3", "--valid", valid.String())
	must.OK(t, err)
	keys := regexp.MustCompile(`KEY_ID=(\S+)\n.*ACCESS_KEY=(\S+)`).FindStringSubmatch(pair)
	u.token, u.keys = strings.TrimSpace(token), aws.Credentials{AccessKeyID: keys[1], SecretAccessKey: keys[2]}
	end := time.Now().Add(valid)
	u.pass, err = s.ca.Transport(security.Master, "host").SignPass(security.Pass{Rights: access.All("guest"), Expiry: end})
	must.OK(t, err)
	cfg := s.ca.Config(security.Client, "")
	file := filepath.Join(cfg.Dir, "token")
	must.OK(t, errors.Join(os.WriteFile(file, []byte(token), 0o600), os.Chown(file, u.uid, u.uid)))
	must.Eventually(t, "a short time is over", func() bool { return valid > time.Second || time.Now().After(end) })
	return s.with(t, u, cfg)
}

func (s closedSite) check(t *testing.T, mode string) {
	t.Helper()
	here, there := s.plain(stranger, false), s.plain(0, true)
	const unknown = `plain connections are refused|needs TLS|refuses (other hosts|uid:)|has (shown )?no (certificate|access token|delegation token)|` +
		`neither a certificate|needs a certificate|everyone may not|wants signed requests`
	strangers := map[string]struct {
		caller

		why string
	}{
		"another local user":           {here, unknown},
		"another local user, by TLS":   {s.with(t, here, s.ca.Config(security.Client, "")), unknown},
		"another host":                 {there, unknown},
		"another host, by TLS":         {s.with(t, there, s.ca.Config(security.Client, "")), unknown},
		"an expired token":             {s.guest(t, there, time.Millisecond), "expired|" + unknown},
		"a local user's expired token": {s.guest(t, here, time.Millisecond), "expired|" + unknown},
		"another cluster":              {s.with(t, there, securitytest.New(t).Config(security.Admin, "root")), "unknown authority"},
	}
	// That one of these is served shows that an attempt is well-formed.
	members := []caller{
		s.guest(t, here, time.Hour), s.guest(t, there, time.Hour), s.plain(0, false),
		s.with(t, there, s.ca.Config(security.Admin, "root")), s.with(t, there, s.ca.Config(security.Master, "m")),
		s.with(t, there, s.ca.Config(security.Worker, "w")),
	}
	for name, a := range s.attempts(t) {
		if mode == security.Required && strings.HasSuffix(name, ": watch") {
			continue // any local user may then begin one, which is silent without grants
		}
		isSocket := strings.Contains(name, " unix: ")
		for who, u := range strangers {
			if isSocket && u.far != nil {
				continue
			}
			if err := a.do(u.caller); !regexp.MustCompile("(?is)" + u.why).MatchString(fmt.Sprint(err)) {
				t.Errorf("%s, %s: %v", who, name, err)
			}
		}
		var failures []error
		if !slices.ContainsFunc(members, func(u caller) bool {
			failures = append(failures, a.do(u))
			return failures[len(failures)-1] == nil
		}) {
			t.Errorf("%s: nobody is served: %v", name, errors.Join(failures...))
		}
	}
	if mode == security.Auto { // the users of this host are still known by uid
		s.try(t, map[int]access.Level{listedUser: access.Load, stranger: 0})
	}
}
