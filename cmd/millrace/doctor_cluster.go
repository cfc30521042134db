package main

import (
	"context"

	"millrace/client"
)

// checkCluster makes the checks that the console shows too, and those of this host's gateways.
// It returns the workers, if a master answered.
func (d *doctor) checkCluster(ctx context.Context) []client.WorkerStatus {
	c := d.settings.Checks(d.settings.ClientConfig(d.settings.Cluster.Masters, build().Version, d.security))
	c.Probe = true
	c.LocalGRPC = d.localAddress("master", "grpc")
	c.LocalHTTP = d.localAddress("master", "http")
	if c.LocalGRPC != "" && !d.told {
		c.Client.Masters = []string{c.LocalGRPC}
	}
	found, st := c.Check(ctx)
	d.findings = append(d.findings, found...)
	if st == nil {
		return nil
	}
	d.checkGateways(ctx, st.Gateways)
	return st.Workers
}
