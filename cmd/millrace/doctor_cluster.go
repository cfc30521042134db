package main

import (
	"context"
)

// checkCluster makes the checks that the console shows too, and those of this host's gateways.
func (d *doctor) checkCluster(ctx context.Context) {
	c := d.settings.Checks(d.settings.ClientConfig(d.settings.Cluster.Masters, build().Version, d.security))
	c.Probe = true
	c.LocalGRPC = d.localAddress("master", "grpc")
	c.LocalHTTP = d.localAddress("master", "http")
	if c.LocalGRPC != "" && !d.told {
		c.Client.Masters = []string{c.LocalGRPC}
	}
	found, st := c.Check(ctx)
	d.findings = append(d.findings, found...)
	if st != nil {
		d.checkGateways(ctx, st.Gateways)
	}
}
