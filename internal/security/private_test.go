package security_test

import (
	"cmp"
	"net"
	"sync"
	"testing"

	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
)

// fromAnotherHost is a connection whose peer the kernel does not know.
type fromAnotherHost struct{ net.Conn }

func (fromAnotherHost) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)} }
func (fromAnotherHost) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 2)} }

func TestWhomAPrivateServerAdmits(t *testing.T) {
	testenv.Require(t, testenv.Root)
	const user = 61031
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	defer l.Close()
	dialed, err := testenv.DialAs(t.Context(), user, "tcp", l.Addr().String())
	must.OK(t, err)
	defer dialed.Close()
	local, err := l.Accept()
	must.OK(t, err)
	defer local.Close()
	for _, tc := range []struct {
		cfg           security.Config
		local, remote access.Level
	}{
		{security.Config{}, 0, 0},
		{security.Config{Mode: security.Off}, access.Load, access.Admin},
		{security.Config{Mode: security.Off, Private: true}, 0, 0},
		{security.Config{ReadUIDs: []int{user + 1}, SudoUID: user + 2}, 0, 0},
		{security.Config{ReadUIDs: []int{user}}, access.Load, 0},
		{security.Config{ReadUIDs: []int{access.EveryUID}}, access.Load, 0},
		{security.Config{WriteUIDs: []int{user}}, access.Write, 0},
		{security.Config{SudoUID: user}, access.Write, 0},
		{security.Config{AdminUIDs: []int{user}}, access.Admin, 0},
	} {
		tc.cfg.Mode, tc.cfg.ReloadInterval = cmp.Or(tc.cfg.Mode, security.Auto), security.DefaultConfig().ReloadInterval
		server := securitytest.Open(t, tc.cfg, security.Master)
		for nc, want := range map[net.Conn]access.Level{local: tc.local, fromAnotherHost{}: tc.remote} {
			u := server.UserOf(nc)
			refusal := server.Admit(security.Caller{User: u}, security.AnyRole)
			if r := u.Rights(); (refusal != nil) != (want == 0) || r.May(max(want, access.Read), "/") != (want != 0) || r.May(want+1, "/") {
				t.Errorf("%+v gives %v the rights %v (%v), want %v", tc.cfg, nc.RemoteAddr(), r.Grants, refusal, want)
			}
		}
	}
}

func TestMembersDistrustThePortsOfOtherUsers(t *testing.T) {
	testenv.Require(t, testenv.Root)
	l, err := testenv.AsUser(61031, func() (net.Listener, error) { return new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") })
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	defer server.Wait()
	defer l.Close()
	server.Go(func() { // it speaks no TLS
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			nc.Close()
		}
	})
	withCA := securitytest.New(t).Config("", "").Dir
	for _, tc := range []struct {
		role   security.Role
		admins []int
		dir    string
		trusts bool
	}{
		{security.Worker, nil, "", false},
		{security.Master, nil, "", false},
		{security.Worker, []int{61031}, "", true},
		{security.Client, nil, "", true},
		{security.Client, nil, withCA, false},
		{security.Client, []int{61031}, withCA, true},
	} {
		cfg := security.DefaultConfig()
		cfg.Dir, cfg.AdminUIDs = tc.dir, tc.admins
		nc, err := securitytest.Open(t, cfg, tc.role).Dial(t.Context(), "tcp", l.Addr().String())
		if err == nil {
			nc.Close()
		}
		if (err == nil) != tc.trusts {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
