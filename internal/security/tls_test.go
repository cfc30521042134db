package security_test

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

func says(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%q does not say %q", fmt.Sprint(got), want)
	}
}

// serve answers each "?" of a master with a line, and hangs up on anything else.
// The first connections go through those before, one each, as if processes followed each other.
func serve(t *testing.T, last security.Transport, before ...security.Transport) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for raw, err := l.Accept(); err == nil; raw, err = l.Accept() {
			through := last
			if len(before) > 0 {
				through, before = before[0], before[1:]
			}
			wg.Go(func() {
				defer raw.Close()
				c, b := through.Only(security.Master, "test", raw), []byte{0}
				_, err := c.Read(b)
				for ; err == nil && b[0] == '?'; _, err = c.Read(b) {
					fmt.Fprintln(c, "served")
				}
				if err != nil {
					_, _ = io.Copy(io.Discard, raw) // a close with unread bytes would cut off the answer
				}
			})
		}
	})
	return l.Addr().String()
}

// dial returns what asks a server by one connection.
func dial(t *testing.T, through security.Transport, address string) (ask func() string) {
	t.Helper()
	c, err := through.Dial(t.Context(), "tcp", address)
	if err != nil {
		return err.Error
	}
	t.Cleanup(func() { c.Close() })
	return func() string {
		fmt.Fprint(c, "?")
		line, err := bufio.NewReader(c).ReadString('\n')
		if err != nil {
			return "cut"
		}
		return fmt.Sprint(strings.TrimSpace(line), " private=", security.Private(c))
	}
}

func TestWhoGetsThrough(t *testing.T) {
	a, other := securitytest.New(t), securitytest.New(t)
	master, off := a.Transport(security.Master, "m"), security.Transport{}
	cfg := a.Config(security.Master, "p")
	cfg.Mode = security.Permissive
	permissive := securitytest.Open(t, cfg, security.Master)
	cfg = other.Config(security.Master, "x")
	must.OK(t, a.Trust(cfg.Dir))
	stranger := securitytest.Open(t, cfg, security.Master)
	cfg = a.Config(security.Client, "")
	cfg.Cluster = "elsewhere"
	elsewhere := securitytest.Open(t, cfg, security.Client)
	var expired security.Transport
	synctest.Test(t, func(*testing.T) { // in the year 2000
		expired = securitytest.New(t).Transport(security.Master, "old")
	})
	for _, c := range []struct {
		from, to security.Transport
		want     string
	}{
		{master, master, "served private=true"},
		{permissive, master, "served private=true"},
		{off, permissive, "served private=false"},
		{permissive, off, "served private=false"},
		{off, master, "refused: plain connections are refused"},
		{master, off, "does not answer by TLS"},
		{stranger, permissive, "refused: the certificate of master/x is signed by the unknown authority"},
		{permissive, stranger, "master/x is signed by the unknown authority"},
		{master, expired, "master/old expired at 2000-"},
		{elsewhere, master, "is of the cluster test, not elsewhere"},
		{a.Transport(security.Client, "ann"), master, "refused: the certificate is that of client/ann, where one of the role master"},
		{a.Transport(security.Client, ""), master, "refused: the caller has shown no certificate"},
		{permissive, a.Transport(security.Worker, "w"), "that of worker/w, where one of the role master"},
	} {
		says(t, dial(t, c.from, serve(t, c.to))(), c.want)
	}
	if got := permissive.Plain(); !slices.Equal(got, []string{"127.0.0.1"}) || len(master.Plain()) > 0 {
		t.Errorf("served plainly: %v and %v", got, master.Plain())
	}
}

// TestPeerChangesBetweenAttempts: who has found no TLS does not come plainly to the process
// that has taken the other's place meanwhile.
func TestPeerChangesBetweenAttempts(t *testing.T) {
	a := securitytest.New(t)
	cfg := a.Config(security.Master, "p")
	cfg.Mode = security.Permissive
	permissive, off := securitytest.Open(t, cfg, security.Master), security.Transport{}
	says(t, dial(t, permissive, serve(t, a.Transport(security.Master, "m"), off))(), "served private=true")
	says(t, dial(t, permissive, serve(t, securitytest.New(t).Transport(security.Master, "x"), off))(), "unknown authority")
}

func TestFilesChange(t *testing.T) {
	first, second := securitytest.New(t), securitytest.New(t)
	cfg := security.DefaultConfig()
	cfg.Dir = t.TempDir()
	server, peer := securitytest.Open(t, cfg, security.Master), first.Transport(security.Master, "peer")
	address, authorities := serve(t, server), filepath.Join(cfg.Dir, security.AuthorityFile)
	change := func(err error) { t.Helper(); must.OK(t, err); server.Reload() }

	ask := dial(t, security.Transport{}, address)
	says(t, ask(), "served")
	change(first.Issue(cfg.Dir, security.Master, "m", time.Hour))
	says(t, ask(), "cut")
	says(t, server.Warnings(), "master/m is valid until")

	ask = dial(t, peer, address)
	says(t, ask(), "served private=true")
	change(os.WriteFile(filepath.Join(cfg.Dir, "master.key"), []byte("half"), 0o600))
	says(t, dial(t, peer, address)(), "served private=true")
	change(second.Issue(cfg.Dir, security.Master, "m", securitytest.Life))
	says(t, ask(), "served")
	says(t, server.Warnings(), "[]")
	change(os.Chmod(filepath.Join(cfg.Dir, "master.key"), 0o640))
	says(t, server.Warnings(), "has the mode 0640")

	must.OK(t, os.Remove(authorities))
	change(second.Trust(cfg.Dir))
	says(t, ask(), "cut")

	cfg.Mode = security.Required
	closed := securitytest.Open(t, cfg, security.Master)
	change(os.Remove(authorities))
	if closed.Reload(); !server.On() || !closed.On() {
		t.Errorf("without files, auto is on: %v, required is on: %v", server.On(), closed.On())
	}
	_, err := security.Open(cfg, security.Master, slog.New(slog.DiscardHandler))
	says(t, err, "there is no "+authorities)
}

func TestWorkerIsNoMaster(t *testing.T) {
	cfg := securitytest.New(t).Config(security.Worker, "w")
	for _, kind := range []string{".crt", ".key"} {
		must.OK(t, os.Rename(filepath.Join(cfg.Dir, "worker"+kind), filepath.Join(cfg.Dir, "tls"+kind)))
	}
	securitytest.Open(t, cfg, security.Worker)
	_, err := security.Open(cfg, security.Master, slog.New(slog.DiscardHandler))
	says(t, err, "tls.crt: the certificate is that of worker/w, where one of the role master is needed")
}

func TestPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := securitytest.New(t)
		worker := a.Transport(security.Worker, "w")
		want := security.Pass{Rights: access.Rights{Name: "ann", Grants: []access.Grant{{Level: access.Read, Path: "/\xff"}}}, Expiry: time.Now().Add(security.PassLife)}
		want.Rights.Grants = append(want.Rights.Grants, access.Grant{Level: access.Write, Path: "/w"})
		sign := func(by security.Transport) []byte { b, err := by.SignPass(want); must.OK(t, err); return b }
		refusal := func(b []byte) error { _, err := worker.VerifyPass(b); return err }
		pass := sign(a.Transport(security.Master, "m"))
		if got, err := worker.VerifyPass(pass); err != nil || !cmp.Equal(got, want) {
			t.Errorf("%+v, %v", got, err)
		}
		for i := range pass {
			altered := slices.Clone(pass)
			if altered[i] ^= 0x10; refusal(altered) == nil || refusal(pass[:i]) == nil {
				t.Errorf("it holds when it is altered or cut at byte %d", i)
			}
		}
		says(t, refusal(sign(worker)), "role master")
		says(t, refusal(sign(securitytest.New(t).Transport(security.Master, "m"))), "unknown authority")
		<-time.After(security.PassLife + time.Second)
		says(t, refusal(pass), "the access token of ann expired")
	})
}

func TestLocalRoots(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	must.OK(t, os.Symlink(outside, root+"/link"))
	cfg := securitytest.New(t).Config(security.Worker, "w")
	cfg.LocalRoots = []string{root + "/"}
	through := securitytest.Open(t, cfg, security.Worker)
	for p, want := range map[string]bool{
		root: true, root + "/not/yet": true,
		outside: false, root + "x": false, root + "/link": false, root + "/link/new": false, root + "/link/..": false, "relative": false,
	} {
		if err := through.CheckLocal(p); (err == nil) != want {
			t.Errorf("%s: %v", p, err)
		}
	}
}
