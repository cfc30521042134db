package webhdfs

import (
	"context"
	"net"
	"net/http"
	"os"
	"slices"

	"millrace/gateway/internal/httpd"
	"millrace/internal/access"
)

// hostNames knows the names under which programs reach the gateway, unlike a web page that has
// pointed its own name here.
type hostNames struct {
	configured httpd.Hosts
	// ofAddress has the names of this host's addresses. Given an address, Hadoop's client sends its name.
	ofAddress *access.Cache[string, httpd.Hosts]
}

func newHostNames(cfg Config, lookupAddr func(context.Context, string) ([]string, error)) hostNames {
	own, _ := os.Hostname() // without one, addresses still work
	advertised, _, _ := net.SplitHostPort(cfg.Advertise)
	return hostNames{
		configured: httpd.NewHosts(slices.DeleteFunc(append([]string{own, advertised}, cfg.HostNames...), func(name string) bool { return name == "" })),
		ofAddress: access.NewCache(func(ctx context.Context, ip string) (httpd.Hosts, error) {
			names, err := lookupAddr(ctx, ip)
			return httpd.NewHosts(names), err
		}),
	}
}

// has reports whether a Host header names this gateway. ctx is that of the request.
func (h hostNames) has(ctx context.Context, host string) bool {
	_, ours := h.configured.Find(host)
	if at, ok := ctx.Value(http.LocalAddrContextKey).(*net.TCPAddr); ok && !ours {
		names, _ := h.ofAddress.Get(ctx, at.IP.String()) // it may have none
		_, ours = names.Find(host)
	}
	return ours
}
