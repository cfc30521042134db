package local

import (
	"errors"
	"fmt"

	"millrace/internal/size"
)

// Config bounds what the clients of the socket may use together.
type Config struct {
	// Connections is how many programs and threads may be connected at a time: 1 to
	// 65536. Beyond that, a reserve of a quarter as many is open to users who have few.
	Connections int `toml:"connections"`
	// Memory is how much memory answers may take together that are being fetched or
	// sent: 1MiB to 64GiB. When it is in use, answers get smaller, and clients ask more
	// often.
	Memory size.Bytes `toml:"memory"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{Connections: 1024, Memory: 256 << 20}
}

// Validate checks the ranges of all fields.
func (c *Config) Validate() error {
	var list []error
	if c.Connections < 1 || c.Connections > 1<<16 {
		list = append(list, fmt.Errorf("connections: %d: want 1 to 65536", c.Connections))
	}
	if c.Memory < 1<<20 || c.Memory > 64<<30 {
		list = append(list, fmt.Errorf("memory: %v: want 1MiB to 64GiB", c.Memory))
	}
	return errors.Join(list...)
}
