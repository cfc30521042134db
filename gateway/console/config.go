package console

import (
	"errors"
	"fmt"
	"strings"
)

// Config is the section [master.console].
type Config struct {
	// Enabled serves the web console and the HTTP API at master.http_listen. Where
	// security.mode is "off" or "permissive", whoever reaches that address can list, load, pin and free.
	Enabled bool `toml:"enabled"`
	// HostNames are the names under which they may be reached without TLS, beside IP
	// addresses, localhost and the name of this host. Others are refused, since any web
	// page can make its own name point here.
	HostNames []string `toml:"host_names"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config { return Config{Enabled: true, HostNames: []string{}} }

// Validate checks all fields.
func (c *Config) Validate() error {
	var list []error
	for _, name := range c.HostNames {
		if name == "" || strings.ContainsAny(name, ":/* ") {
			list = append(list, fmt.Errorf("host_names: %q: want a name without scheme, port or wildcard", name))
		}
	}
	return errors.Join(list...)
}
