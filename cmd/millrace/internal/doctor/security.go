package doctor

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"millrace/gateway/health"
	"millrace/internal/security"
)

// checkSecurity loads this user's credentials, and checks the certificates of this host's roles.
func (s *section) checkSecurity() {
	var err error
	quiet, cfg := slog.New(slog.DiscardHandler), s.Settings.Security
	s.security, err = s.Settings.ToolSecurity(quiet)
	s.reportSecurity("security", s.security, err)
	cfg.TokenFile = ""
	for _, role := range security.Roles() {
		if _, err := os.Stat(filepath.Join(cfg.Dir, string(role)+".crt")); err == nil && role != s.security.Identity().Role {
			t, err := security.Open(cfg, role, quiet)
			if check := "certificate of the " + string(role); errors.Is(err, fs.ErrPermission) {
				s.OK(check, "not checked: this user may not read its files")
			} else {
				s.reportSecurity(check, t, err)
			}
		}
	}
}

func (s *section) reportSecurity(check string, t security.Transport, err error) {
	warnings := t.Warnings()
	for _, w := range warnings {
		s.Warn(check, w.Error(), health.CertificateAdvice)
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		s.Problem(check, err.Error(), health.CredentialsAdvice)
	case err != nil:
		s.Problem(check, err.Error(), health.CertificateAdvice)
	case t.On() && len(warnings) == 0:
		s.OK(check, "%s, as %s", t.Mode(), cmp.Or(t.Identity().String(), "a user without a certificate"))
	}
}
