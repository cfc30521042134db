package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/launch"
)

// checkGateways checks the gateways of this host that are known to the masters.
func (s *section) checkGateways(ctx context.Context, all []client.GatewayStatus) {
	found := false
	host, err := os.Hostname()
	for _, g := range all {
		if err == nil && g.Host == host {
			found = true
			s.checkGateway(ctx, g)
		}
	}
	if !found {
		s.OK("gateway", "there is none on this host")
	}
	s.checkEndpoint()
}

// checkGateway checks that local programs can reach a gateway.
func (s *section) checkGateway(ctx context.Context, g client.GatewayStatus) {
	check := "gateway " + g.Socket
	if err := health.Reach(ctx, "unix", g.Socket); errors.Is(err, fs.ErrPermission) {
		s.OK(check, "not checked: its socket is in a directory of another user")
		return
	} else if err != nil {
		s.Warn(check, "its local socket does not answer: "+err.Error(), "check its log; if it has just exited, start it: millrace gateway")
		return
	}
	if g.S3 == "" {
		s.Warn(check, "it does not serve S3, because the port was in use when it started",
			"free the port, or choose another with gateway.s3.listen or up --s3-port, and start it again")
		return
	}
	if err := health.Reach(ctx, "tcp", g.S3); err != nil {
		s.Warn(check, "its S3 address does not answer: "+err.Error(), "check its log")
		return
	}
	scheme := "http"
	if s.security.Required() {
		scheme = "https"
	}
	s.OK(check, "it answers; S3 at %s://%s", scheme, g.S3)
}

// checkEndpoint warns if the environment points S3 clients at the gateway.
func (s *section) checkEndpoint() {
	if name := launch.GatewayEndpoint(s.Environ, s.Settings.Gateway.S3.Listen); name != "" {
		s.Warn("environment", name+" points to the gateway: S3 clients in this shell go through it",
			"do not start masters or workers from this shell, since they would read from themselves; or give their under-stores an endpoint")
	}
}
