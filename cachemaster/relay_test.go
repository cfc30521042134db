package cachemaster

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// TestRelay: a master that relays has the rights of its caller alone, and nobody else can vouch.
func TestRelay(t *testing.T) {
	t.Parallel()
	g := startSecured(t, security.Required)
	g.grant("ann", access.Read, "/a")
	ann, root := security.Identity{Role: security.Client, Name: "ann"}, security.Identity{Role: security.Admin, Name: "root"}
	master := g.authority.Transport(security.Master, "other")
	for name, tc := range map[string]struct {
		relay   security.Transport
		caller  security.Identity
		path    string
		allowed bool
	}{
		"within her grant": {master, ann, "/a/f", true},
		"beyond her grant": {master, ann, "/0hidden", false},
		"an administrator": {master, root, "/0hidden", true},
		"nobody":           {master, security.Identity{}, "/a/f", false},
		"by a worker":      {g.authority.Transport(security.Worker, "w"), root, "/a/f", false},
		"by a user":        {g.authority.Transport(security.Client, "ann"), root, "/a/f", false},
	} {
		ctx := security.OnBehalfOf(t.Context(), security.Caller{Identity: tc.caller}, "")
		_, err := g.as(tc.relay.Relay()).ns.Stat(ctx, &api.StatRequest{Path: []byte(tc.path)})
		if tc.allowed && err != nil || !tc.allowed && !errors.Is(err, errs.Permission) {
			t.Errorf("%s: %v", name, err)
		}
	}
	// The connection alone gives no rights.
	l := listen(t)
	defer l.Close()
	var dialing sync.WaitGroup
	defer dialing.Wait()
	dialing.Go(func() {
		if c, err := master.Relay().Dial(t.Context(), "tcp", l.Addr().String()); err == nil {
			c.Close()
		}
	})
	raw, err := l.Accept()
	g.ok(nil, err)
	defer raw.Close()
	if _, who, err := master.Accept(raw); err != nil || !who.TLS || who.Identity.Role != "" {
		t.Errorf("a relay connects as %+v: %v", who, err)
	}
}

func TestUsersSeeOnlyMountsOfTheirPaths(t *testing.T) {
	t.Parallel()
	g := startSecured(t, security.Required)
	for _, p := range []string{"/a", "/ahidden"} {
		g.ok(g.status.ReportClient(t.Context(), &api.ReportClientRequest{ClientId: p, Mount: &api.MountPlace{Path: []byte(p)}}))
	}
	got := g.ok(api.NewOverviewServiceClient(g.user("ann", access.Read, "/a").conn).ListReaders(t.Context(), &api.ListReadersRequest{}))
	if !strings.Contains(got, `"/a"`) || strings.Contains(got, "hidden") {
		t.Error(got)
	}
}
