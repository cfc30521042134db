package launch

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"millrace/internal/daemon"
	"millrace/internal/errs"
)

// Masters and workers advertise the addresses at which others reach them. A wildcard listen
// address is replaced by the local address of the route to the masters. A loopback address
// is refused if there are masters on other hosts.

// route is a master's configured address and the network route to it.
type route struct {
	address string
	daemon.Way
}

// routesTo resolves the masters concurrently. Those whose names do not resolve are left out.
func routesTo(ctx context.Context, masters []string) []route {
	list := make([]route, len(masters))
	var wg sync.WaitGroup
	for i, m := range masters {
		wg.Go(func() {
			if w, err := daemon.FindWay(ctx, m); err == nil {
				list[i] = route{m, w}
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(list, func(w route) bool { return w.address == "" })
}

// hostAddress returns the address of this host that others can reach.
func hostAddress(ctx context.Context, near []route) netip.Addr {
	for _, n := range near {
		if !n.Here() && n.From.IsValid() {
			return n.From
		}
	}
	for _, n := range near { // a master runs here: use its address
		if n.From.IsValid() && !n.To.IsLoopback() && !n.To.IsUnspecified() {
			return n.From
		}
	}
	if own := daemon.OwnAddress(ctx); own.IsValid() {
		return own
	}
	return netip.MustParseAddr(Loopback) // the host has no other address
}

// hostOf returns the IP address of HOST:PORT, the zero Addr where it is a name.
func hostOf(address string) netip.Addr {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return netip.Addr{}
	}
	switch host {
	case "":
		return netip.IPv4Unspecified()
	case "localhost":
		return netip.MustParseAddr(Loopback)
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Addr{}
	}
	return ip.Unmap()
}

// loopbackOnly reports whether HOST:PORT is a loopback address. A host's own name often is one.
func loopbackOnly(ctx context.Context, address string) bool {
	ip := hostOf(address)
	if !ip.IsValid() {
		if w, err := daemon.FindWay(ctx, address); err == nil {
			ip = w.To
		}
	}
	return ip.IsLoopback()
}

// advertised returns the listen address, with host in place of a wildcard.
func advertised(listen, host string) string {
	_, port, err := net.SplitHostPort(listen)
	if err != nil || host == "" || !hostOf(listen).IsUnspecified() {
		return listen
	}
	return net.JoinHostPort(host, port)
}

// advertiseMaster fills in the master's advertised addresses, and returns that of HTTP.
func (s *Settings) advertiseMaster(ctx context.Context, l masterListeners) (http string) {
	c := &s.Master
	grpc, raft := l.grpc.Addr().String(), l.raft.Addr().String()
	near := routesTo(ctx, s.Cluster.Masters)
	host := hostAddress(ctx, near).String()
	if c.AdvertiseGRPC == "" && hostOf(grpc).IsUnspecified() {
		c.AdvertiseGRPC = advertised(grpc, host)
		for _, n := range near { // prefer the name in cluster.masters
			if n.Here() && !n.To.IsLoopback() && !n.To.IsUnspecified() && samePort(n.address, grpc) {
				c.AdvertiseGRPC = n.address
			}
		}
	}
	if c.AdvertiseRaft == "" && hostOf(raft).IsUnspecified() {
		c.AdvertiseRaft = advertised(raft, host)
		for _, v := range c.Voters {
			if v.ID == c.ID && !hostOf(v.Raft).IsUnspecified() {
				c.AdvertiseRaft = v.Raft
			}
		}
	}
	return advertised(l.http.Addr().String(), host)
}

// advertisedHost returns the worker's advertised host; "" if its listeners have specific addresses.
func (w *Worker) advertisedHost(ctx context.Context, l workerListeners, masters []string) string {
	if w.AdvertiseHost != "" {
		return w.AdvertiseHost
	}
	grpc, data := hostOf(l.grpc.Addr().String()), hostOf(l.data.Addr().String())
	switch {
	case !grpc.IsUnspecified() && !data.IsUnspecified():
		return ""
	case !grpc.IsUnspecified():
		return grpc.String()
	case !data.IsUnspecified():
		return data.String()
	}
	return hostAddress(ctx, routesTo(ctx, masters)).String()
}

func samePort(a, b string) bool {
	_, portA, errA := net.SplitHostPort(a)
	_, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB
}

// listenCheck is a listen address that other hosts may have to reach.
type listenCheck struct {
	key, listen string
	advertised  string // if set, the listen address is not checked
	suggest     string // another way to fix it
}

func (u listenCheck) reachableBy(ctx context.Context, others []route) error {
	if u.advertised != "" || len(others) == 0 || !loopbackOnly(ctx, u.listen) {
		return nil
	}
	_, port, err := net.SplitHostPort(u.listen)
	if err != nil {
		return err
	}
	host := "0.0.0.0"
	if from := others[0].From; from.IsValid() {
		host = from.String()
	}
	return fmt.Errorf("%s: %s is loopback, which %s and other hosts cannot reach: set it to %s, or %s",
		u.key, u.listen, others[0].address, net.JoinHostPort(host, port), u.suggest)
}

// remote returns the routes that lead to other hosts.
func remote(list []route) []route {
	return slices.DeleteFunc(slices.Clone(list), route.Here)
}

// checkWorkerReach refuses a worker that the masters' hosts could not reach. Each
// line begins with a key's path.
func (s *Settings) checkWorkerReach(ctx context.Context) error {
	c := &s.Worker
	others := remote(routesTo(ctx, s.Cluster.Masters))
	const suggest = "worker.advertise_host to a name that they can reach"
	return errors.Join(
		listenCheck{"worker.listen", c.Listen, c.AdvertiseHost, suggest}.reachableBy(ctx, others),
		listenCheck{"worker.data_listen", c.DataListen, c.AdvertiseHost, suggest}.reachableBy(ctx, others))
}

// checkMasterReach refuses a master that others are to find at an address of this
// host, or from another host, and cannot.
func (s *Settings) checkMasterReach(ctx context.Context) error {
	c := &s.Master
	clients := routesTo(ctx, s.Cluster.Masters)
	group := remote(clients)
	clients = slices.DeleteFunc(clients, func(w route) bool { return w.To.IsLoopback() || w.To.IsUnspecified() })
	var voters []string
	for _, v := range c.Voters {
		if v.ID != c.ID {
			voters = append(voters, v.Raft)
		}
	}
	group = append(group, remote(routesTo(ctx, voters))...)
	return errors.Join(
		listenCheck{"master.listen", c.Listen, c.AdvertiseGRPC, "master.advertise_grpc to an address that they can reach"}.reachableBy(ctx, clients),
		listenCheck{"master.raft_listen", c.RaftListen, c.AdvertiseRaft, "master.advertise_raft to an address that they can reach"}.reachableBy(ctx, group))
}

// unreachable is the failure of a start that checkWorkerReach or checkMasterReach
// refuses.
func unreachable(role string, err error) error { return errs.E(errs.Invalid, "start", role, err) }

// CheckReach checks that other hosts can reach the roles which the settings describe: a master if
// there are voters, and a worker if there is a cache.
func (s *Settings) CheckReach(ctx context.Context) error {
	var list []error
	if len(s.Master.Voters) > 0 {
		list = append(list, s.checkMasterReach(ctx))
	}
	if len(s.Worker.Tiers) > 0 || s.Worker.Memory > 0 {
		list = append(list, s.checkWorkerReach(ctx))
	}
	return errors.Join(list...)
}
