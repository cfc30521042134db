package main

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/launch"
)

// checkGateways looks at the gateways of this host that the masters heard of.
func (d *doctor) checkGateways(ctx context.Context, all []client.GatewayStatus) {
	found := false
	host, err := os.Hostname()
	for _, g := range all {
		if err == nil && g.Host == host {
			found = true
			d.checkGateway(ctx, g)
		}
	}
	if !found {
		d.ok("gateway", "there is none on this host")
	}
	d.checkEndpoint()
}

// checkGateway looks whether programs of this host reach a gateway.
func (d *doctor) checkGateway(ctx context.Context, g client.GatewayStatus) {
	check := "gateway " + g.Socket
	if err := health.Reach(ctx, "unix", g.Socket); errors.Is(err, fs.ErrPermission) {
		d.ok(check, "not checked: its socket is in a directory of another user")
		return
	} else if err != nil {
		d.warn(check, "its local socket does not answer: "+err.Error(), "look into its log; if it has just ended, start it: millrace gateway")
		return
	}
	if g.S3 == "" {
		d.warn(check, "it does not speak S3, since something else had the port when it started",
			"free the port, or choose another with gateway.s3.listen or up --s3-port, and start it again")
		return
	}
	if err := health.Reach(ctx, "tcp", g.S3); err != nil {
		d.warn(check, "its S3 address does not answer: "+err.Error(), "look into its log")
		return
	}
	scheme := "http"
	if d.security.Required() {
		scheme = "https"
	}
	d.ok(check, "it answers; S3 at %s://%s", scheme, g.S3)
}

// checkEndpoint warns where this environment sends whoever speaks S3 to a gateway.
func (d *doctor) checkEndpoint() {
	if name := launch.GatewayEndpoint(d.app.environ, d.settings.Gateway.S3.Listen); name != "" {
		d.warn("environment", name+" is that of the gateway: S3 programs of this shell read through it",
			"start no masters and workers here, since they would read from themselves; or give their under-stores an endpoint")
	}
}
