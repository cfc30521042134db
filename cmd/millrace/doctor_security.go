package main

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

// checkSecurity opens the doctor's own security, and looks at the files of this host's roles.
func (d *doctor) checkSecurity() {
	var err error
	quiet, cfg := slog.New(slog.DiscardHandler), d.settings.Security
	d.security, err = d.settings.ToolSecurity(quiet)
	d.tellSecurity("security", d.security, err)
	cfg.TokenFile = ""
	for _, role := range security.Roles() {
		if _, err := os.Stat(filepath.Join(cfg.Dir, string(role)+".crt")); err == nil && role != d.security.Identity().Role {
			t, err := security.Open(cfg, role, quiet)
			if check := "certificate of the " + string(role); errors.Is(err, fs.ErrPermission) {
				d.ok(check, "not checked: this user may not read its files")
			} else {
				d.tellSecurity(check, t, err)
			}
		}
	}
}

func (d *doctor) tellSecurity(check string, t security.Transport, err error) {
	warnings := t.Warnings()
	for _, w := range warnings {
		d.warn(check, w.Error(), health.CertificateAdvice)
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		d.problem(check, err.Error(), health.CredentialsAdvice)
	case err != nil:
		d.problem(check, err.Error(), health.CertificateAdvice)
	case t.On() && len(warnings) == 0:
		d.ok(check, "%s, as %s", t.Mode(), cmp.Or(t.Identity().String(), "a user without a certificate"))
	}
}
