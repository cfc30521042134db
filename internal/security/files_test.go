package security_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
)

// In the mode auto, a process starts without security only if nothing says that it should have some.
func TestMissingAndUnreadableFiles(t *testing.T) {
	testenv.Require(t, testenv.Root)
	const inHome = "home/.millrace/security"
	ca := securitytest.New(t)
	for _, tc := range []struct {
		dir, closed string
		role        security.Role
		refusal     string
	}{
		{"etc/security", "etc/security", security.Worker, "permission denied"},
		{"etc/security", "etc", security.Worker, "permission denied"},
		{"etc/security", "etc", security.Client, "permission denied"},
		{"etc/security", "etc/security/ca.crt", security.Gateway, "permission denied"},
		{"etc/security", "", security.Worker, "there is no worker.crt"},
		{inHome, inHome, security.Client, "permission denied"},
		{inHome, "home/.millrace", security.Worker, "permission denied"},
		{inHome, "home/.millrace", security.Client, ""},
		{inHome, "home", security.Worker, ""},
		{inHome, "", security.Worker, ""},
	} {
		top, cfg := t.TempDir(), security.DefaultConfig()
		cfg.Dir = filepath.Join(top, tc.dir)
		must.OK(t, ca.Trust(cfg.Dir))
		for p := filepath.Join(cfg.Dir, security.AuthorityFile); p != filepath.Dir(filepath.Dir(top)); p = filepath.Dir(p) {
			must.OK(t, os.Chmod(p, 0o755))
		}
		if tc.closed != "" {
			must.OK(t, os.Chmod(filepath.Join(top, tc.closed), 0o700))
		}
		through, err := testenv.AsUser(61032, func() (security.Transport, error) { return security.Open(cfg, tc.role, slog.New(slog.DiscardHandler)) })
		if tc.refusal != "" {
			says(t, err, tc.refusal)
		} else if err != nil || through.On() {
			t.Errorf("%+v: on: %v, %v", tc, through.On(), err)
		}
	}
}
