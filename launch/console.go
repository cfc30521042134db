package launch

import (
	"cmp"
	"context"
	"net"
	"os"

	"millrace/gateway/console"
	"millrace/internal/daemon"
	"millrace/internal/security"
)

// serveConsole adds the HTTP API and the web console to a master's HTTP server.
func (n *node) serveConsole(ctx context.Context, ops *daemon.OpsServer, l masterListeners, through security.Transport) error {
	cfg := n.settings.Master.Console
	if !cfg.Enabled {
		return nil
	}
	own := l.grpc.Addr().String() // which names the leader
	cluster := n.settings.Checks(n.settings.ClientConfig([]string{own}, n.deps.Version, through))
	cluster.LocalGRPC, cluster.LocalHTTP = cmp.Or(n.settings.Master.AdvertiseGRPC, own), ops.Address()
	// A name that cannot be had is empty, which no browser asks for.
	host, _ := os.Hostname()
	advertised, _, _ := net.SplitHostPort(cluster.LocalGRPC)
	cfg.HostNames = append([]string{host, advertised}, cfg.HostNames...)
	s, err := console.New(ctx, cfg, cluster, n.log.With("role", "console"))
	if err != nil {
		return err
	}
	n.closers = append(n.closers, s.Close)
	s.Register(ops)
	return nil
}

// ConsoleURL returns where a browser finds the console of the master with an HTTP address.
func (s *Settings) ConsoleURL(address string) string {
	if s.Security.Mode == security.Required {
		return "https://" + address + "/"
	}
	return "http://" + address + "/"
}
