package setup

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"millrace/internal/security"
	"millrace/internal/testmode"
)

const bindBucket = "millrace ufs add / s3://datasets --ufs-opt endpoint=http://10.77.0.2:9000 --ufs-opt credentials_file=/etc/millrace/secrets/keys"

// cutOff kills a command at later and later moments, until it has once got as far as done says.
func (m *machine) cutOff(t *testing.T, rng *rand.Rand, command, done string) {
	t.Helper()
	for after := 20 * time.Millisecond; ; after += after/4 + time.Duration(rng.IntN(20))*time.Millisecond {
		m.begin(t, command)
		time.Sleep(after) // any moment will do
		m.run(t, "test ! -e /run/ended")
		finished := m.run(t, done+" && echo yes || true") != ""
		if m.kill(t); finished {
			return
		}
		if after > waitTimeout/4 {
			t.Fatalf("%s never finishes", command)
		}
	}
}

// TestCutOff kills init, join and leave with all their processes, again and again.
func TestCutOff(t *testing.T) {
	testmode.Long(t)
	seed := rand.Uint64()
	t.Log("seed", seed)
	s, rng := newSite(t), rand.New(rand.NewPCG(seed, 0))
	a, b, c := s.all[0], s.all[1], s.all[2]
	const serves, first = "grep -q 'roles run until' /run/said", "millrace init --secret keys --config shared.toml"
	a.run(t, `printf '\357\273\277[client]\r\ncall_timeout = "31s"\r\n' >shared.toml`)
	a.cutOff(t, rng, first, serves)
	a.serve(t, first)
	a.export(t, "/etc/millrace/master.token")
	const join = "millrace join " + firstHost + " --master <master.token"
	for _, m := range []*machine{b, c} {
		m.cutOff(t, rng, join, serves)
		m.serve(t, join)
		m.run(t, `millrace config show | grep 'client.call_timeout.*31s'`)
	}
	a.run(t, bindBucket)
	const counts = `for what in hosts masters workers tokens access; do millrace $what ls | tail -n +2 | wc -l; done | xargs`
	if got := a.run(t, counts); got != "3 3 3 2 3" {
		t.Errorf("%s hosts, masters, workers, tokens and grants; want 3 3 3 2 3", got)
	}
	for _, m := range s.all {
		m.readAll(t, s.files)
	}

	// The first host goes first. Only the command is killed, since the last step needs this host's master.
	for i, m := range s.all {
		for after := 0.02; m.run(t, `timeout -s KILL "$1" millrace leave 2>>/run/host.log || true`, seconds(after)) == ""; after *= 1.3 {
			if after > waitTimeout.Seconds() {
				t.Fatalf("%s never leaves", m.name)
			}
		}
		if left := m.run(t, "find /etc/millrace /var/lib/millrace /var/cache/millrace /mnt -type f 2>/dev/null || :; pgrep -x millrace || true"); left != "" {
			t.Errorf("on %s these are left: %s", m.name, left)
		}
		if want := []string{"2 2 2 2 2", "1 1 1 2 1"}; i < len(want) {
			if got := c.run(t, counts); got != want[i] {
				t.Errorf("without %s: %s hosts, masters, workers, tokens and grants; want %s", m.name, got, want[i])
			}
			c.readAll(t, s.files)
		}
	}
}

func seconds(s float64) string { return strconv.FormatFloat(s, 'f', 3, 64) }

// TestHostsThatWereAway has a cluster that was off for months, a host that is lost, and a new authority.
func TestHostsThatWereAway(t *testing.T) {
	testmode.Long(t)
	s := joinedSite(t)
	a, b, c, d, e := s.all[0], s.all[1], s.all[2], s.another(t, "d"), s.another(t, "e")
	const join = "millrace join " + firstHost
	a.run(t, "millrace hosts token client >client.token; millrace ufs add /scratch native:; millrace cat /images/a >copy; millrace put copy /scratch/f")
	d.serve(t, join+" <"+a.export(t, "/etc/millrace/worker.token"))
	e.serve(t, join+" --client --mount '/mnt/a b' <client.token")
	e.mount = "/mnt/a b"
	e.readAll(t, s.files)
	e.run(t, `test -z "$(ls /etc/millrace/secrets)"; test ! -e /etc/millrace/security/worker.crt`)
	d.refused(t, "belongs to a cluster already", "pkill -f '^millrace join'; until [ -e /run/ended ]; do sleep 0.1; done; millrace init")
	workers := a.run(t, "millrace hosts ls | awk '{print $1, $3}'")

	for _, m := range s.all {
		m.kill(t)
		m.age(t, a, security.Master, -time.Minute)
	}
	d.age(t, a, security.Worker, -time.Minute)
	a.begin(t, "millrace init")
	b.serve(t, join+" --master")
	c.serve(t, join+" --master")
	a.awaitRoles(t)
	d.refused(t, "run `millrace join` again with a new token", "millrace ls /")
	d.refused(t, "needs a join token", join+" </dev/null")
	d.serve(t, join+" <worker.token")
	d.readAll(t, s.files)
	if now := a.run(t, "millrace hosts ls | awk '{print $1, $3}'"); now != workers {
		t.Errorf("the workers were\n%s\nand are\n%s", workers, now)
	}

	// c is shut out while it runs, also at the ports that do not ask the masters.
	if said := a.run(t, "millrace hosts rm c 2>&1"); !strings.Contains(said, "has the key of the certificate authority") {
		t.Errorf("no warning: %q", said)
	}
	c.refused(t, "removed from the cluster", "millrace ls /")
	d.until(t, `curl -s --cacert /etc/millrace/security/ca.crt --cert `+c.export(t, "/etc/millrace/security/client.crt")+
		" --key "+c.export(t, "/etc/millrace/security/host.key")+" https://localhost:7772/metrics | grep 'removed from the cluster'")
	c.run(t, "millrace leave 2>&1 | grep 'data of the cluster stays in /var/lib/millrace/master'")

	a.run(t, "millrace masters remove b")
	a.refused(t, "has the only master", "millrace leave")
	for _, m := range []*machine{a, b, d} {
		m.kill(t)
		m.run(t, "rm -rf /etc/millrace/ca /etc/millrace/security/*.crt")
	}
	a.serve(t, "millrace init")
	a.run(t, "millrace hosts token master >master.token; millrace hosts token >worker.token")
	b.serve(t, join+" --master <master.token")
	d.serve(t, join+" <worker.token")
	d.readAll(t, s.files)
	d.run(t, "millrace cat /scratch/f | cmp - copy")
	c.refused(t, "holds the authority of another cluster", join+" <worker.token")
	c.refused(t, "holds the data of another cluster", "rm -r /etc/millrace/ca; millrace init")
	e.refused(t, "belongs to another cluster", "pkill -f '^millrace join'; until [ -e /run/ended ]; do sleep 0.1; done; "+join+" --client <worker.token")
}

// TestMistakesOnOneHost has a wrong address, a writer that was killed, and a lost disk.
func TestMistakesOnOneHost(t *testing.T) {
	testmode.Long(t)
	s := newSite(t)
	a, b := s.all[0], s.all[1]
	a.begin(t, "millrace init --address 10.77.0.99")
	a.until(t, "grep -q msg=leading /run/host.log")
	a.kill(t)
	a.serve(t, "millrace init --secret keys --address "+firstHost)
	a.run(t, bindBucket+" --ufs-opt write=through; millrace access grant a write /")
	a.readAll(t, s.files)
	a.run(t, "millrace masters backup backup")
	a.run(t, "millrace --config /dev/null config show | grep 'cluster.masters.*127.0.0.1'")

	b.serve(t, "millrace join "+firstHost+" --cache /var/lib/cache:1GiB <"+a.export(t, "/etc/millrace/worker.token"))
	a.run(t, "millrace access grant b write /")
	b.run(t, `setsid sh -c '(head -c 5M /dev/zero; sleep infinity) | dd of=/mnt/millrace/open bs=64k' >/dev/null 2>&1 &`)
	b.until(t, "ls /var/lib/cache/drafts/*.journal")
	b.kill(t)
	a.until(t, "millrace workers ls | grep -E 'suspect|lost'")
	b.refused(t, "has written files that were not stored", "millrace leave")
	b.run(t, "millrace leave --force; ls /var/lib/cache/drafts/*.journal; test ! -e /mnt/millrace; ! grep /mnt/millrace /proc/mounts")

	a.kill(t)
	a.refused(t, "run `millrace masters restore BACKUP` first", "rm -r /var/lib/millrace/master; millrace init")
	a.run(t, "millrace masters restore backup")
	a.serve(t, "millrace init")
	a.readAll(t, s.files)
}
