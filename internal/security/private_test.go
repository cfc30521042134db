package security_test

import (
	"net"
	"testing"

	"millrace/internal/access"
	"millrace/internal/peercred"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
)

func TestPrivateListener(t *testing.T) {
	testenv.Require(t, testenv.Root)
	for _, tc := range []struct {
		cfg  security.Config
		want int // who is accepted first
	}{
		{security.Config{}, 61031},
		{security.Config{Private: true, WriteUIDs: []int{61031}}, 0},
		{security.Config{Private: true, AdminUIDs: []int{access.EveryUID}}, 61031},
	} {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		for _, uid := range []int{61031, 0} {
			nc, err := testenv.DialAs(t.Context(), uid, "tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { nc.Close() })
		}
		nc, err := tc.cfg.Restrict(l).Accept()
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := peercred.Local(nc); got != tc.want {
			t.Errorf("%+v accepts uid %d, want %d", tc.cfg, got, tc.want)
		}
		nc.Close()
	}
}

func TestMembersDistrustThePortsOfOtherUsers(t *testing.T) {
	testenv.Require(t, testenv.Root)
	l, err := testenv.AsUser(61031, func() (net.Listener, error) { return new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") })
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, tc := range []struct {
		role   security.Role
		admins []int
		trusts bool
	}{{security.Worker, nil, false}, {security.Master, nil, false}, {security.Worker, []int{61031}, true}, {security.Client, nil, true}} {
		cfg := security.DefaultConfig()
		cfg.Dir, cfg.AdminUIDs = t.TempDir(), tc.admins
		nc, err := securitytest.Open(t, cfg, tc.role).Dial(t.Context(), "tcp", l.Addr().String())
		if err == nil {
			nc.Close()
		}
		if (err == nil) != tc.trusts {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
