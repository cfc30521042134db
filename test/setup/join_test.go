package setup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/security"
)

const firstHost = "10.77.0.10"

// run lets root type something that must succeed.
func (m *machine) run(t *testing.T, script string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	out, err := m.sh(ctx, script, args...)
	must.OK(t, err)
	return strings.TrimSpace(string(out))
}

// refused lets root type something that must fail, and say why.
func (m *machine) refused(t *testing.T, why, script string) {
	t.Helper()
	if said := m.run(t, `if sh -c "$1" 2>&1; then echo succeeded; fi`, script); !strings.Contains(said, why) || strings.HasSuffix(said, "succeeded") {
		t.Errorf("on %s, %s\nsays %q, want a failure with %q", m.name, script, said, why)
	}
}

// begin starts init or join, which stay in the foreground on these hosts.
func (m *machine) begin(t *testing.T, command string) {
	t.Helper()
	m.run(t, `rm -f /run/ended; : >/run/said; setsid sh -c "$1; touch /run/ended" >/run/said 2>>/run/host.log </dev/null &`, strings.TrimSpace(command))
}

// serve is begin, and waits until the roles serve.
func (m *machine) serve(t *testing.T, command string) {
	t.Helper()
	m.begin(t, command)
	m.awaitRoles(t)
}

func (m *machine) awaitRoles(t *testing.T) {
	t.Helper()
	m.run(t, `until grep -q 'roles run until' /run/said; do if [ -e /run/ended ]; then cat /run/host.log; exit 1; fi; sleep 0.02; done`)
}

// kill ends all processes of Millrace on the host at once.
func (m *machine) kill(t *testing.T) {
	t.Helper()
	m.run(t, `while pkill -KILL -x millrace || [ ! -e /run/ended ]; do sleep 0.02; done`)
}

// until waits for a command to succeed.
func (m *machine) until(t *testing.T, script string) {
	t.Helper()
	m.run(t, `until sh -c "$1" >/dev/null 2>&1; do sleep 0.05; done`, script)
}

// file returns where this process finds a file of the host.
func (m *machine) file(name string) string {
	return fmt.Sprintf("/proc/%d/root%s", m.first.PID(), name)
}

// install readies a host for init and join.
func (m *machine) install(t *testing.T) *machine {
	t.Helper()
	m.mount, m.config = "/mnt/millrace", ""
	m.run(t, `touch /usr/local/bin/millrace; mount --bind bin/millrace /usr/local/bin/millrace; mount --bind "$1" /var/lib`, t.TempDir()) // native files need a disk
	return m
}

// another boots a further host.
func (s site) another(t *testing.T, name string) *machine {
	t.Helper()
	must.OK(t, s.net.Add(t.Context(), name))
	m := boot(t, s.net, name, s.all[0].dir).install(t)
	t.Cleanup(func() { explain(t, []*machine{m}) })
	return m
}

// newSite returns three hosts that have the program, and the bucket's keys in a file.
func newSite(t *testing.T) site {
	t.Helper()
	s := setUp(t, nil)
	for _, m := range s.all {
		m.install(t)
	}
	must.OK(t, s.all[0].write(t.Context(), "keys", s.keys.Replace("[default]\naws_access_key_id = ACCESS_KEY\naws_secret_access_key = SECRET_KEY\n")))
	return s
}

// joinedSite does what docs/operating.md begins with.
func joinedSite(t *testing.T) site {
	t.Helper()
	s, todo := newSite(t), threeHosts(t, "operating.md")
	if len(todo) != 3 || slices.ContainsFunc(todo, func(s step) bool { return strings.Count(s.text, "\n") != 1 }) {
		t.Fatalf("want init, join and ufs add, each in one line: %v", todo)
	}
	a := s.all[0]
	a.serve(t, todo[0].text)
	// The token stays out of the arguments of this test's shells, too.
	for _, m := range s.all[1:] {
		m.begin(t, strings.Replace(todo[1].text, "TOKEN", "$(cat "+a.export(t, "/etc/millrace/master.token")+")", 1))
	}
	for _, m := range s.all[1:] {
		m.awaitRoles(t)
	}
	must.OK(t, todo[2].do(t.Context(), s.all))
	return s
}

// export copies a file of the host to the directory that all hosts share, and returns its name there.
func (m *machine) export(t *testing.T, file string) string {
	t.Helper()
	return m.run(t, `cp "$1" .; basename "$1"`, file)
}

// age gives a host certificates that have some time left.
func (m *machine) age(t *testing.T, authority *machine, role security.Role, left time.Duration) {
	t.Helper()
	ca, err := security.OpenAuthority(authority.file("/etc/millrace/ca"))
	must.OK(t, err)
	request, err := security.HostRequest(m.file("/etc/millrace/security"))
	must.OK(t, err)
	all, _, err := ca.SignHost(request, role, m.name, left)
	must.OK(t, err)
	for role, certificate := range all {
		file := m.file("/etc/millrace/security/" + role + ".crt")
		must.OK(t, os.WriteFile(file+".new", certificate, 0o644))
		must.OK(t, os.Rename(file+".new", file))
	}
}

// renewed reports whether all certificates of a host are new.
func (m *machine) renewed(role security.Role) bool {
	return !slices.ContainsFunc(role.HostRoles(), func(each security.Role) bool {
		chain, err := security.ReadCertificates(m.file("/etc/millrace/security/" + string(each) + ".crt"))
		return err != nil || time.Until(chain[0].NotAfter) < 89*24*time.Hour
	})
}

// state describes what init and join have made of a host and of its cluster.
func (m *machine) state(t *testing.T) string {
	t.Helper()
	return m.run(t, `find /etc/millrace -type f ! -name lock | sort | xargs sha256sum
		millrace hosts ls | cut -c-40; millrace tokens ls; millrace access ls; millrace masters ls | cut -d' ' -f1`)
}

const asUser = "setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=/run/home "

// TestJoinedCluster follows docs/operating.md, and then lives with the cluster.
func TestJoinedCluster(t *testing.T) {
	s := joinedSite(t)
	a, b, c := s.all[0], s.all[1], s.all[2]
	if voters := a.run(t, `millrace masters ls | grep -cE ' (leader|follower) '`); voters != "3" {
		t.Fatalf("%s voters, want 3", voters)
	}
	for _, m := range s.all {
		m.readAll(t, s.files)
	}
	content(t, b)
	if warnings := b.run(t, "millrace config check /etc/millrace/host.toml 2>&1"); warnings != "" {
		t.Error(warnings)
	}

	// A second run changes nothing, and needs no token.
	before := a.state(t) + b.state(t)
	a.run(t, "millrace init --secret keys | grep 'millrace join 10.77.0.10:7760 --master'")
	b.run(t, "millrace join 10.77.0.10 --master </dev/null")
	if after := a.state(t) + b.state(t); after != before {
		t.Errorf("a second run has made\n%s\nof\n%s", after, before)
	}

	// Users read through the mount, and run commands by a token. Writing takes a grant.
	b.run(t, asUser+"cmp /mnt/millrace/small /mnt/millrace/small")
	b.run(t, asUser+`sh -ec 'curl -sfL http://localhost:7791/webhdfs/v1/small?op=OPEN | cmp - /mnt/millrace/small
		curl -sf http://localhost:7790/datasets/small | cmp - /mnt/millrace/small'`)
	b.refused(t, "b may not write", asUser+"curl -s --fail-with-body -X DELETE http://localhost:7791/webhdfs/v1/small?op=DELETE")
	b.refused(t, "DNS rebinding", asUser+"curl -s --fail-with-body -H Host:page.example http://localhost:7790/datasets/small")
	b.refused(t, "run this with sudo, or ask for a token", asUser+"millrace ls /")
	b.run(t, `millrace access grant ann read /images; mkdir -p /run/home/.millrace/security; cd /run/home/.millrace/security
		(umask 077; millrace tokens create ann >token); chown -R 65534 /run/home; `+asUser+`millrace ls /images | grep -q b`)
	b.refused(t, "ann may not read /small", asUser+"millrace cat /small")
	b.refused(t, "ann may not administer /", asUser+"millrace hosts token")
	b.refused(t, "run it with sudo", asUser+"millrace leave")

	d := s.another(t, "d")
	a.run(t, "millrace hosts token >worker.token; millrace hosts token client >client.token; millrace hosts token --valid 1ms >expired.token")
	a.run(t, "sed 's/join_0/join_1/;t;s/join_./join_0/' worker.token >foreign.token; cut -c-100 worker.token >short.token")
	for command, why := range map[string]string{
		"--master <worker.token":                 "the join token is for a worker, not a master",
		"<client.token":                          "the join token is for a client, not a worker",
		"<expired.token":                         "unknown, revoked or expired",
		"<foreign.token":                         "belongs to another cluster",
		"<short.token":                           "only part of one",
		"</dev/null":                             "needs a join token",
		"--name b <master.token":                 "has a host or user named b",
		"--name ann <worker.token":               "has a host or user named ann",
		"--client --name everyone <client.token": "has a host or user named everyone",
	} {
		d.refused(t, why, "millrace join "+firstHost+" "+command)
	}
	d.refused(t, "plain connections are refused", "millrace --masters 10.77.0.10:7760 ls /")
	d.run(t, `mkdir thief; cp "$1" thief; sed 's/join_[0-9a-f]*_//' master.token >thief/token`, a.export(t, "/etc/millrace/security/ca.crt"))
	d.refused(t, "the token is unknown", "MILLRACE_SECURITY_DIR=$PWD/thief millrace --masters 10.77.0.10:7760 ls /")

	// The token is as an editor on Windows saves it, and the address is that of a follower.
	d.serve(t, `printf '\357\273\277%s \r\n' "$(cat worker.token)" | millrace join 10.77.0.12 --cache /mnt/disk:64MiB`)
	d.readAll(t, s.files)
	d.run(t, "millrace load /images; test ! -e /etc/millrace/ca; cmp keys /etc/millrace/secrets/keys")
	a.run(t, "millrace ufs add /scratch native:")
	d.refused(t, "millrace access grant d write PATH", "millrace put keys /scratch/f")
	d.refused(t, "d may not administer /", "millrace hosts rm b")
	d.refused(t, "d may not administer /", `millrace workers drain "$(millrace hosts ls | awk '$1 == "b" {print $3}')"`)
	a.run(t, "millrace access grant d write /scratch")
	d.run(t, "millrace cat /images/a >copy; millrace put copy /scratch/f")
	// This mount is older than all under-stores.
	a.run(t, "millrace ufs set / write=through")
	b.refused(t, "Read-only file system", "cp copy /mnt/millrace/images/new")
	b.run(t, "grep -q 'millrace access grant' /run/host.log; millrace access grant b write /images; cp copy /mnt/millrace/images/new")
	c.run(t, "cmp copy /mnt/millrace/images/new")

	// Secrets reach all hosts before the command returns, and certificates renew themselves.
	d.age(t, a, security.Worker, 59*24*time.Hour)
	b.age(t, a, security.Master, 59*24*time.Hour)
	c.run(t, "echo second-secret >more; millrace secrets put more")
	d.run(t, `cmp more /etc/millrace/secrets/more; test "$(stat -c %a /etc/millrace/secrets/more)" = 600`)
	c.run(t, "millrace secrets rm more")
	d.run(t, "test ! -e /etc/millrace/secrets/more")
	must.Eventually(t, "the certificates are renewed", func() bool { return d.renewed(security.Worker) && b.renewed(security.Master) })

	secrets := a.run(t, "grep -ho '[0-9a-f]*$' master.token worker.token; sed -sn 3p /etc/millrace/ca/ca.key /etc/millrace/security/host.key")
	shown := a.run(t, "millrace masters backup backup >/dev/null 2>&1; tar -xOf backup 2>/dev/null || cat backup")
	for _, m := range []*machine{a, b, c, d} {
		shown += m.run(t, "ps -eo args; cat /run/said /run/host.log; find /var/lib/millrace -name audit.log -o -name state.db | xargs cat")
	}
	for i, secret := range append(strings.Fields(secrets), s.s3.SecretKey) {
		if strings.Contains(shown, secret) {
			t.Errorf("secret %d is shown", i)
		}
	}

	// A host leaves, with its replicas, and nothing of it stays.
	d.run(t, "cp -r /etc/millrace/security stolen; millrace leave")
	d.until(t, "test -e /run/ended")
	if left := d.run(t, "find /etc/millrace /var/lib/millrace /mnt -type f 2>/dev/null || :; pgrep -x millrace || :; millrace leave >/dev/null"); left != "" {
		t.Errorf("these are left: %s", left)
	}
	d.refused(t, "removed from the cluster", "MILLRACE_SECURITY_DIR=$PWD/stolen millrace --masters 10.77.0.10:7760 ls /")
	b.run(t, `millrace cat /scratch/f | cmp - copy; test -s /etc/millrace/security/denied; test "$(millrace workers ls | grep -c 7771)" = 3`)

	// The first host's mount was started with only its own master.
	a.run(t, `pkill -STOP -f '^millrace master'`)
	s.files["later/c"] = []byte("It came when the first master was dead.")
	s.bucket.Put(t, "later/c", s.files["later/c"])
	a.readAll(t, s.files)
	a.run(t, "millrace stat /later/c")
}
