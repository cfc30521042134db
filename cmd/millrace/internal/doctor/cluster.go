package doctor

import (
	"context"
	"slices"

	"millrace/client"
	"millrace/launch/process"
)

// checkCluster runs the checks of gateway/health and those of the local gateways. It returns
// the workers, if a master answered.
func (s *section) checkCluster(ctx context.Context) []client.WorkerStatus {
	c := s.Settings.Checks(s.Settings.ClientConfig(s.Settings.Cluster.Masters, s.Version, s.security))
	c.Probe = true
	c.LocalGRPC = s.localAddress("master", "grpc")
	c.LocalHTTP = s.localAddress("master", "http")
	if c.LocalGRPC != "" && !s.mastersGiven {
		c.Client.Masters = []string{c.LocalGRPC}
	}
	found, st := c.Check(ctx)
	s.Findings = append(s.Findings, found...)
	if st == nil {
		return nil
	}
	s.checkGateways(ctx, st.Gateways)
	return st.Workers
}

// localAddress returns the address of a role that runs on this host; "" if there is none.
func (s *section) localAddress(role, name string) string {
	for _, dir := range append(slices.Clone(s.DataDirs), s.Settings.Master.DataDir) {
		if address, ok := addressIn(dir, role, name); ok {
			return address
		}
	}
	return ""
}

// addressIn reads an address from a data directory's addresses.json.
func addressIn(dir, role, name string) (string, bool) {
	addresses, err := process.Addresses(dir, role)
	return addresses[name], err == nil && addresses[name] != ""
}
