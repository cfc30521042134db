package client

import (
	"context"
	"net"
	"slices"

	"millrace/api"
)

// WorkerHost says where a worker runs, for programs that bring their work to the data.
type WorkerHost struct {
	// Name is the host in the address that the worker advertises, and Address all of that.
	Name, Address string
	// Here says that it is this client's host.
	Here bool
	// WebHDFS are the addresses that gateways on that host advertise.
	WebHDFS []string
}

// WorkerHosts returns the hosts of all workers, by the IDs that Locate names.
func (c *Client) WorkerHosts(ctx context.Context) (map[string]WorkerHost, error) {
	readers, err := c.listReaders(ctx, &api.ListReadersRequest{OnlyWebhdfs: true})
	if err != nil {
		return nil, err
	}
	gateways := make(map[string][]string)
	for _, r := range readers {
		if host := r.GetHostId(); host != "" && r.GetWebhdfs() != "" && !slices.Contains(gateways[host], r.GetWebhdfs()) {
			gateways[host] = append(gateways[host], r.GetWebhdfs())
		}
	}
	places, err := c.router.Places(ctx)
	hosts := make(map[string]WorkerHost, len(places))
	for _, p := range places {
		name, _, _ := net.SplitHostPort(p.Address) // the masters have checked it
		hosts[string(p.ID)] = WorkerHost{Name: name, Address: p.Address, Here: p.Here, WebHDFS: gateways[p.HostID]}
	}
	return hosts, err
}
