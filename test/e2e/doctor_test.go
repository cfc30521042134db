package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/gateway/health"
)

// TestDoctorAsUser: a user who is not root, with a token and a read grant, is told what
// was not checked, and is not warned of it.
func TestDoctorAsUser(t *testing.T) {
	t.Parallel()
	uri, shared := localDir(t), t.TempDir()
	certs, token := filepath.Join(shared, "certs"), filepath.Join(shared, "token")
	u := newUpOf(t, uri, nil, true)
	cache, config := filepath.Join(u.Data, "cache"), filepath.Join(shared, "millrace.toml")
	u.run("certs", "init", "--ca", filepath.Join(shared, "ca"))
	u.run("certs", "issue", "master,worker,gateway,admin", "root", "--ca", filepath.Join(shared, "ca"), "--dir", certs)
	text := fmt.Sprintf("[security]\nmode = 'required'\ndir = %q\nlocal_roots = [%q]\n[master]\nhttp_listen = '127.0.0.1:0'\n[[worker.tier]]\ndir = %q\ncapacity = '64MiB'\n",
		certs, strings.TrimPrefix(uri, "file://"), cache)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(os.WriteFile(config, []byte(text), 0o600))
	u.env = []string{"MILLRACE_CONFIG=" + config}
	u.start()
	eventually(t, "the gateway announces itself", func() error {
		var s struct{ Gateways []any }
		if u.query(&s, "status"); len(s.Gateways) == 0 {
			return errors.New("status lists no gateway")
		}
		return nil
	})
	u.run("access", "grant", "ann", "read", "/f")
	check(os.WriteFile(token, []byte(u.run("tokens", "create", "ann")), 0o600))
	check(os.Chown(token, 4321, 4321))
	for _, name := range []string{filepath.Dir(shared), shared, certs, filepath.Join(certs, "ca.crt"), config} {
		check(os.Chmod(name, 0o755))
	}

	doctor := func(uid string, args ...string) (found []health.Finding) {
		t.Helper()
		// The program is passed open, since its directory may be closed to the user.
		const run = `exec setpriv --reuid "$1" --regid "$1" --clear-groups /proc/self/fd/3 doctor -o json $2 3<"$0"`
		cmd := exec.CommandContext(t.Context(), "sh", "-c", run, binary, uid, strings.Join(args, " "))
		cmd.Env = append(slices.Clone(u.env), "PATH="+os.Getenv("PATH"), "HOME="+shared, "MILLRACE_MASTERS="+u.masters, "MILLRACE_SECURITY_TOKEN_FILE="+token)
		out, err := cmd.Output() // it exits 1 if another test has a dead mount
		if json.Unmarshal(out, &found) != nil {
			t.Fatalf("doctor: %v: %s", err, out)
		}
		return found
	}
	isOK := func(found []health.Finding, check, detail string) {
		t.Helper()
		i := slices.IndexFunc(found, func(f health.Finding) bool { return strings.HasPrefix(f.Check, check) })
		if i < 0 || found[i].State != health.OK || !strings.Contains(found[i].Detail, detail) {
			t.Errorf("%q is not ok with %q in %+v", check, detail, found)
		}
	}
	found := doctor("4321")
	for _, check := range []string{"/dev/fuse", "passthrough", "cache " + cache, "certificate of the master", "gateway /", "mount " + u.MountPoint} {
		isOK(found, check, "not checked")
	}
	isOK(found, "open files", "")
	isOK(found, "cluster", "serves reads")
	isOK(found, "under-store /", "only administrators")
	// Root finds the mount's counters, but the token does not open them.
	isOK(doctor("0", "--data-dir", u.Data), "mount "+u.MountPoint, "not checked")
}
