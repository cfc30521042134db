package client

import (
	"errors"
	"os"
	"strings"
	"time"

	"millrace/client/internal/route"
	"millrace/internal/bounds"
	"millrace/internal/leader"
	"millrace/internal/security"
	"millrace/internal/size"
)

// Config is the section [client]: how the SDK, and with it the FUSE mount and
// the command line, talks to the cluster.
type Config struct {
	// Masters are the gRPC addresses of the masters, HOST:PORT. One that
	// answers is enough; the leader is found through it.
	Masters []string `toml:"-"`
	// HostID tells the host of this process from others: a worker that says the
	// same is of this host. "" is the boot ID of the machine.
	HostID string `toml:"-"`
	// Version is the program's, which the masters show. "" is that of this module
	// in the program.
	Version string `toml:"-"`
	// Gateway says where others read through this process, if it is a gateway; the
	// masters show it.
	Gateway *GatewayStatus `toml:"-"`
	// Mount says where this process has mounted the namespace, if it has; the masters show it.
	Mount *MountPlace `toml:"-"`
	// Passive has the client ask the masters what it is told to, and nothing by itself.
	// They do not count it as a member, and it cannot read files.
	Passive bool `toml:"-"`
	// Name makes syncs, and the changes of names that this client may have cached, wait until
	// it has heard of them. Syncs call it so if it has not. Mounts and gateways have one.
	Name string `toml:"-"`
	// Security is how connections to masters and workers are made; see Secure.
	Security security.Transport `toml:"-"`

	// CallTimeout is how long one call to a master may take.
	CallTimeout size.Duration `toml:"call_timeout"`
	// MasterSilence is how long a master may be silent before the others are
	// asked which of them leads, as after the leader's machine froze.
	MasterSilence size.Duration `toml:"master_silence"`
	// RetryFor is how long a call is repeated while no leader answers it.
	RetryFor size.Duration `toml:"retry_for"`
	// WriteRetryFor is how long a writer waits for a worker, if that is longer than RetryFor.
	WriteRetryFor size.Duration `toml:"-"`
	// ReadTimeout is how long a worker may take for one request.
	ReadTimeout size.Duration `toml:"read_timeout"`
	// ReadRetryFor is how long a read is repeated while no worker can serve
	// it. Then the program gets an error.
	ReadRetryFor size.Duration `toml:"read_retry_for"`
	// Owners is how many workers are tried for a block, the best one first: 1
	// to 16. Then the read pauses, and begins again with as many more.
	Owners int `toml:"owners"`
	// HedgeShare is the share of reads for which a second worker may be asked
	// because the first one is slower than it was: 0 to 1; 0 for none. If a
	// worker does not answer at all, or not for 2 s, others are asked beyond
	// that share.
	HedgeShare float64 `toml:"hedge_share"`
	// HedgeThreshold is how long a read waits for its worker at least before it
	// is hedged, for whatever reason: up to 24h; less than 100ms counts as that.
	HedgeThreshold size.Duration `toml:"hedge_threshold"`
	// TCPConnections is how many connections a client may have to each worker on
	// another host: 1 to 64. Reads are pipelined, and use the next one when one is busy.
	TCPConnections int `toml:"tcp_connections"`
	// UnixConnections is how many connections a client has to each worker on
	// this host: 1 to 64.
	UnixConnections int `toml:"unix_connections"`
	// ReadParallel is how many pieces of one large read are under way at a
	// time: 1 to 64.
	ReadParallel int `toml:"read_parallel"`
	// IdleHandles is how many files that nobody reads stay registered on each
	// connection to a worker: 0 to 8192. They open again without a round trip.
	IdleHandles int `toml:"idle_handles"`
	// ShortCircuit lets programs read files that a worker of this host has
	// cached whole directly, without asking it for the bytes.
	ShortCircuit bool `toml:"short_circuit"`
	// Descriptors is how many cached files a client keeps open: 1 to 1048576.
	// Files beyond that are read through the worker. 0: a quarter of the files
	// that the process may have open beyond 512, at most 16384.
	Descriptors int `toml:"descriptors"`
	// EntryCache is how many files stay known while the master's answer about
	// them is valid: 1 to 1048576. They open without asking a master.
	EntryCache int `toml:"entry_cache"`
}

// DefaultConfig returns the defaults, without masters.
func DefaultConfig() Config {
	return Config{
		CallTimeout:     size.Duration(30 * time.Second),
		MasterSilence:   size.Duration(time.Second),
		RetryFor:        size.Duration(30 * time.Second),
		ReadTimeout:     size.Duration(20 * time.Second),
		ReadRetryFor:    size.Duration(90 * time.Second),
		Owners:          3,
		HedgeShare:      0.05,
		HedgeThreshold:  size.Duration(100 * time.Millisecond),
		TCPConnections:  4,
		UnixConnections: 2,
		ReadParallel:    4,
		IdleHandles:     8192,
		ShortCircuit:    true,
		EntryCache:      16384,
	}
}

// Validate checks the ranges of all fields.
func (c *Config) Validate() error {
	const ms, day = size.Duration(time.Millisecond), size.Duration(24 * time.Hour)
	var masters error
	if len(c.Masters) == 0 {
		masters = errors.New("client.masters: want at least one HOST:PORT")
	}
	return errors.Join(
		masters,
		bounds.Between("client.call_timeout", c.CallTimeout, ms, day),
		bounds.Between("client.master_silence", c.MasterSilence, ms, day),
		bounds.Between("client.retry_for", c.RetryFor, ms, day),
		bounds.Between("client.read_timeout", c.ReadTimeout, ms, day),
		bounds.Between("client.read_retry_for", c.ReadRetryFor, ms, day),
		bounds.Between("client.hedge_share", c.HedgeShare, 0, 1),
		bounds.Between("client.hedge_threshold", c.HedgeThreshold, 0, day),
		bounds.Between("client.owners", c.Owners, 1, 16),
		bounds.Between("client.tcp_connections", c.TCPConnections, 1, 64),
		bounds.Between("client.unix_connections", c.UnixConnections, 1, 64),
		bounds.Between("client.read_parallel", c.ReadParallel, 1, 64),
		bounds.Between("client.idle_handles", c.IdleHandles, 0, 8192),
		bounds.Between("client.descriptors", c.Descriptors, 0, 1<<20),
		bounds.Between("client.entry_cache", c.EntryCache, 1, 1<<20),
	)
}

func (c *Config) routeConfig() route.Config {
	return route.Config{
		HostID: c.hostID(), Security: c.Security, Passive: c.Passive,
		Owners: c.Owners, HedgeShare: c.HedgeShare, HedgeThreshold: c.HedgeThreshold.Std(), ReadTimeout: c.ReadTimeout.Std(),
		TCPConnections: c.TCPConnections, UnixConnections: c.UnixConnections, IdleHandles: c.IdleHandles,
	}
}

const bootIDFile = "/proc/sys/kernel/random/boot_id"

// hostID returns HostID, or else the boot ID. It is "" if there is neither, and then no
// worker counts as local.
func (c *Config) hostID() string {
	if c.HostID != "" {
		return c.HostID
	}
	b, err := os.ReadFile(bootIDFile)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

func (c *Config) leaderConfig() leader.Config {
	return leader.Config{
		Addresses: c.Masters, Security: c.Security,
		CallTimeout: c.CallTimeout.Std(), Silence: c.MasterSilence.Std(), RetryFor: c.RetryFor.Std(),
	}
}
