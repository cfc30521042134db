package webhdfs

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"millrace/client"
	"millrace/gateway/judge"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// The operations are tested in test/hadoop, against real clusters and with real clients.

func FuzzDelegationToken(f *testing.F) {
	for _, length := range []int{0, 110, 127, 128, 255, 256, 5000} {
		f.Add(strings.Repeat("n", length), "secret")
	}
	f.Fuzz(func(t *testing.T, name, secret string) {
		passwordOf(name) // which must not panic
		if len(name)+len(secret) > 32<<10 {
			return
		}
		if got := passwordOf(delegationToken(name, "yarn", secret, "10.0.0.1:7791")); got != secret {
			t.Errorf("%q became %q", secret, got)
		}
	})
}

// No setting for the users of this host lets others write.
func TestCallersOnOtherHostsOnlyRead(t *testing.T) {
	cfg := security.DefaultConfig()
	cfg.Mode, cfg.WriteUIDs = security.Off, []int{access.EveryUID}
	c := &call{r: httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", nil)}
	must.OK(t, callers{judge: judge.New(securitytest.Open(t, cfg, security.Gateway), nil)}.identify(t.Context(), c))
	must.OK(t, c.who.check(access.Read, "/f"))
	if err := c.who.check(access.Write, "/f"); !errors.Is(err, errs.Permission) {
		t.Errorf("write: %v", err)
	}
}

func TestAdvertised(t *testing.T) {
	for ip, want := range map[string]string{"127.0.0.1": "", "0.0.0.0": "", "::": "", "10.0.0.7": "10.0.0.7:7791"} {
		if got := new(Config).Advertised(&net.TCPAddr{IP: net.ParseIP(ip), Port: 7791}); got != want {
			t.Errorf("%s gives %q, want %q", ip, got, want)
		}
	}
}

func TestVersionsOfNativeFiles(t *testing.T) {
	file := func(id byte, n client.Inode) *client.Entry {
		e := &client.Entry{Attr: &client.Attr{Inode: &n}}
		e.FileID[1] = id
		return e
	}
	opened := versionOf(file(1, client.Inode{Number: 7, Since: 10, Version: 20}))
	for what, now := range map[string]struct {
		client.Inode

		same bool
	}{
		"appended to":                {client.Inode{Number: 7, Since: 10, Version: 30}, true},
		"overwritten":                {client.Inode{Number: 7, Since: 30, Version: 30}, false},
		"another file renamed to it": {client.Inode{Number: 8, Since: 10, Version: 30}, false},
		"an older entry":             {client.Inode{Number: 7, Since: 10, Version: 15}, false},
	} {
		if isOf(file(2, now.Inode), opened) != now.same {
			t.Errorf("%s: want %v", what, now.same)
		}
	}
}

func TestHostNames(t *testing.T) {
	names := newHostNames(Config{Advertise: "node7:7791", HostNames: []string{"cache.example"}}, func(_ context.Context, ip string) ([]string, error) {
		if ip != "192.0.2.7" {
			return nil, &net.DNSError{IsNotFound: true}
		}
		return []string{"node7.rack.example."}, nil
	})
	for _, c := range []struct {
		at, host string
		want     bool
	}{
		{"192.0.2.7", "node7.rack.example:7791", true},
		{"192.0.2.7", "page.example:7791", false},
		{"192.0.2.8", "node7.rack.example:7791", false},
		{"192.0.2.8", "node7:7791", true},
		{"192.0.2.8", "cache.example", true},
		{"192.0.2.8", "192.0.2.8:7791", true},
	} {
		if got := names.has(context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(c.at)}), c.host); got != c.want {
			t.Errorf("%s at %s: %t", c.host, c.at, got)
		}
	}
}
