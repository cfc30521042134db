package local

import (
	"errors"

	"millrace/internal/bounds"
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
	return errors.Join(
		bounds.Between("connections", c.Connections, 1, 1<<16),
		bounds.Between("memory", c.Memory, size.MiB, 64*size.GiB),
	)
}
