package setup

import (
	"os"
	"strings"
	"testing"

	"millrace/internal/must"
)

// checkGrants does what docs/security.md says. With -v it is a transcript of what a
// user can do and what she cannot.
func checkGrants(t *testing.T, s site) {
	t.Helper()
	text, err := os.ReadFile("../../docs/security.md")
	must.OK(t, err)
	body, err := section(string(text), "## Tokens and grants")
	must.OK(t, err)
	must.OK(t, steps(body)[0].do(t.Context(), s.all))
	a, b := s.all[0], s.all[1]
	var said strings.Builder
	try := func(m *machine, dir, command, want string) {
		t.Helper()
		out, err := m.sh(t.Context(), `export MILLRACE_CONFIG=/etc/millrace.toml MILLRACE_SECURITY_DIR="$PWD/$1"; sh -c "$2" 2>&1 || echo "exit $?"`, dir, command)
		must.OK(t, err)
		t.Logf("\n%s$ %s\n%s", dir, command, out)
		if said.Write(out); !strings.Contains(string(out), want) {
			t.Errorf("want %q", want)
		}
	}
	// A follower learns the other masters' modes from the answers to its announcements, once a second.
	must.Eventually(t, "status shows that all six members require security", func() bool {
		out, err := a.sh(t.Context(), `MILLRACE_SECURITY_DIR="$PWD/a" millrace --config /etc/millrace.toml status`)
		said.Write(out)
		return err == nil && strings.Count(string(out), " required ") == 6
	})
	try(b, "ann", "millrace access whoami", "read /images\n")
	try(b, "ann", "echo [$(millrace ls -R /)]", "[/images/a /images/b]")
	try(b, "ann", "millrace cat /images/b | cmp - /mnt/data/images/b && echo same", "same\n")
	try(b, "ann", "millrace cat /small", "ann may not read /small")
	try(b, "ann", "millrace load /images", "ann may not load /images")
	try(a, "a", "millrace access grant ann load /images/a && echo granted", "granted\n")
	try(b, "ann", "millrace load /images/a --every @yearly && millrace jobs ls | grep -c client/ann", "\n1\n")
	try(a, "a", "millrace access revoke ann /images/a", " of client/ann is stopped")
	try(a, "a", "millrace jobs schedules", "stopped: ann may no longer load /images/a")
	try(b, "ann", "millrace access grant ann read /", "ann may not administer /")
	try(b, "nobody", "unshare -n sh -c 'ip link set lo up; millrace worker --listen 0.0.0.0:1 --data-listen 0.0.0.0:2 --data-dir /run/open'", `or set security.mode = "off"`)
	try(b, "eve", "millrace certs init --ca own && millrace certs issue admin eve --ca own && cat ann/ca.crt >>eve/ca.crt && millrace ls /", "admin/eve is signed by the unknown authority")
	try(a, "a", "millrace ufs add /etc file:///etc", "/etc is not below security.local_roots")
	try(a, "a", "millrace ufs add /k s3://datasets --ufs-opt endpoint=http://10.77.0.2:9000 --ufs-opt credentials_file=/etc/passwd", "/etc/passwd is not below")
	try(a, "soon", "millrace certs issue admin soon --ca ca --valid 29d && millrace doctor | grep security", "admin/soon is valid until")
	try(b, "ann", "chmod 644 ann/token; millrace ls /; chmod 600 ann/token", "has the mode 0644")
	try(a, "a", "millrace tokens create ann --s3 >pair && millrace tokens ls", " s3 ")
	try(a, "a", `millrace tokens revoke "$(cat ann/token)"`, "want the ID of a token")
	try(a, "a", `millrace tokens revoke "$(millrace tokens ls | grep ' token ' | cut -c-20)" && echo revoked`, "revoked\n")
	try(b, "ann", "millrace ls /images", "the token is unknown, revoked or expired")

	// No secret is in what was said or logged, in a list, or on a command line.
	secrets, err := a.sh(t.Context(), "cat ann/token; sed -n 's/^AWS_SECRET.*=//p' pair; sed -sn 3p a/*.key")
	must.OK(t, err)
	for _, m := range s.all {
		out, err := m.sh(t.Context(), `export MILLRACE_CONFIG=/etc/millrace.toml; millrace status -o json; millrace config show; ps -eo args
			cat /run/*.log; find /var/lib/millrace -name log -o -name audit.log -perm 0600 | xargs cat`)
		must.OK(t, err)
		said.Write(out)
	}
	for i, secret := range append(strings.Fields(string(secrets)), s.s3.SecretKey) {
		if strings.Contains(said.String(), secret) {
			t.Errorf("secret %d is shown", i)
		}
	}
	for _, line := range []string{`"call":"SetGrant","target":"ann read /images","refused":false`, `"call":"Stat","target":"/small","refused":true`} {
		if !strings.Contains(said.String(), line) {
			t.Errorf("no audit log has %s", line)
		}
	}
}
