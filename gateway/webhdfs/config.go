package webhdfs

import (
	"errors"
	"fmt"
	"net"

	"millrace/gateway/internal/httpd"
)

// Config is the section [gateway.webhdfs].
type Config struct {
	// Advertise is the HOST:PORT at which clients on other hosts reach this endpoint. Other gateways
	// redirect reads to it if this host has the bytes cached. Empty: listen, if that names an
	// address other than loopback; otherwise nobody is redirected here.
	Advertise string `toml:"advertise"`
	// HostNames are further names under which programs reach the gateway. Without a token, only
	// IP addresses, localhost, the names of this host and its addresses, and that in advertise are
	// answered, so that no web page can read by a name that it lets point here.
	HostNames []string `toml:"host_names"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config { return Config{HostNames: []string{}} }

// Validate checks all fields.
func (c *Config) Validate() error {
	var list []error
	if host, port, _ := net.SplitHostPort(c.Advertise); c.Advertise != "" && (host == "" || port == "") {
		list = append(list, fmt.Errorf("advertise: %q is not HOST:PORT", c.Advertise))
	}
	for _, h := range c.HostNames {
		if !httpd.IsHostName(h) {
			list = append(list, fmt.Errorf("host_names: %q: want a name without a port, such as cache.example.com", h))
		}
	}
	return errors.Join(list...)
}

// Advertised returns where other hosts reach a gateway that listens at an address; "" if that is not known.
func (c *Config) Advertised(listen net.Addr) string {
	if tcp, ok := listen.(*net.TCPAddr); c.Advertise == "" && ok && tcp.IP.IsGlobalUnicast() {
		return tcp.String()
	}
	return c.Advertise
}
