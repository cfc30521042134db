package launch

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"strings"

	"millrace/cachemaster"
	"millrace/cacheworker"
	"millrace/client"
	"millrace/fuse"
	"millrace/gateway/console"
	"millrace/gateway/local"
	"millrace/gateway/s3"
	"millrace/gateway/webhdfs"
	"millrace/internal/config"
	"millrace/internal/logging"
	"millrace/internal/security"
	"millrace/internal/size"
	"millrace/internal/tracing/otlp"
	"millrace/tier"
)

// Settings is the whole configuration: the sections of all roles.
type Settings struct {
	// Settings shared by all roles and commands.
	Cluster Cluster `toml:"cluster"`
	// TLS, authentication and authorization; see docs/security.md.
	Security security.Config `toml:"security"`
	// OpenTelemetry traces of reads; see docs/monitoring.md.
	Tracing otlp.Config `toml:"tracing"`
	// A master. It keeps the table of under-stores, the load jobs and the list
	// of workers.
	Master Master `toml:"master"`
	// A worker. It caches and serves data, and uploads written files.
	Worker Worker `toml:"worker"`
	// All clients: mounts, gateways, commands, and programs with the Go SDK.
	Client client.Config `toml:"client"`
	// A FUSE mount.
	FUSE FUSE `toml:"fuse"`
	// A gateway. Python reads and writes through its local socket, and S3 clients
	// through its S3 endpoint.
	Gateway Gateway `toml:"gateway"`
}

// maxHostID bounds the name of a host, in bytes.
const maxHostID = 256

// Cluster is the section [cluster].
type Cluster struct {
	// Masters are the gRPC addresses of the masters, HOST:PORT. The
	// environment variable MILLRACE_MASTERS sets them, too.
	Masters []string `toml:"masters"`
	// Instance is a name for this process, for hosts that run several of a
	// role. Its metrics carry it as the label millrace_instance. Empty: no
	// label.
	Instance string `toml:"instance"`
	// HostID identifies this host. Workers and readers with the same one share
	// sockets, descriptors and replicas. Empty: the boot ID of the machine.
	// Containers of one machine need one each, unless they share directories.
	HostID string `toml:"host_id"`
	// LogLevel is the lowest level that is logged: debug, info, warn or error.
	// `millrace log-level` changes it while a process runs.
	LogLevel string `toml:"log_level"`
	// LogFormat is text, or json for one object per line.
	LogFormat string `toml:"log_format"`
}

// Master is the section [master].
type Master struct {
	// DataDir holds the master's state: the table of under-stores, the jobs
	// and the registry of workers. With native or write-back paths it has their
	// names too, and is no cache.
	DataDir string `toml:"data_dir"`
	// Listen is the address of the gRPC service. With port 0, here and in all
	// other addresses, the system chooses a port, and addresses.json in the
	// data directory names it.
	Listen string `toml:"listen"`
	// RaftListen is the address at which masters talk to each other.
	RaftListen string `toml:"raft_listen"`
	// HTTPListen is the address of the console, /api/v1, /metrics, /healthz,
	// /readyz and /debug/pprof.
	HTTPListen string `toml:"http_listen"`
	// EventsSecretFile holds the secret with which S3 servers send event
	// notifications to /events at http_listen: one word of at least 16 characters.
	// It is read for each request. Empty: events are refused.
	EventsSecretFile string `toml:"events_secret_file"`

	cachemaster.Config

	// The web console and the HTTP API; see docs/console.md.
	Console console.Config `toml:"console"`
}

// Worker is the section [worker].
type Worker struct {
	// DataDir holds the worker's identity and its copy of the cluster's state. Cached
	// data is in the directories of worker.tier. Unless durable_dir is set, it also
	// holds the bytes of native files and pending uploads, and is no cache.
	DataDir string `toml:"data_dir"`
	// Listen is the address of the gRPC service.
	Listen string `toml:"listen"`
	// DataListen is the address of the data plane, from which mounts, programs
	// with the SDK and other workers read.
	DataListen string `toml:"data_listen"`
	// HTTPListen is the address of /metrics, /healthz, /readyz and
	// /debug/pprof.
	HTTPListen string `toml:"http_listen"`
	// AdvertiseHost is the name or address at which others reach this host, if
	// that differs from the listen address. Empty: the listen address or, if that
	// is a wildcard, the address from which the worker reaches the masters.
	AdvertiseHost string `toml:"advertise_host"`
	// UnixSocket is the path of the socket for clients on this
	// host. Empty: worker.sock in the data directory.
	UnixSocket string `toml:"unix_socket"`

	cacheworker.Config
	tier.MoveConfig

	// Memory is the size of a memory tier: a cache directory on a tmpfs. It
	// keeps its contents across restarts of the worker, but not across reboots. 0:
	// none. `up` takes a quarter of the machine's memory by default.
	Memory size.Bytes `toml:"memory"`
	// MemoryDir is the directory of the memory tier. Empty: one in /dev/shm
	// that is named after the data directory.
	MemoryDir string `toml:"memory_dir"`

	// A directory that holds cached data. A worker needs at least one, or a
	// memory tier. The directories of one medium form a tier.
	Tiers []tier.Config `toml:"tier"`
}

// FUSE is the section [fuse].
type FUSE struct {
	// DataDir holds a directory for each mount point, with its lock, its
	// addresses and the log of a mount in the background.
	DataDir string `toml:"data_dir"`
	// HTTPListen is the address of /metrics, /healthz, /readyz and
	// /debug/pprof.
	HTTPListen string `toml:"http_listen"`

	// MountPoint is where `millrace init` and `join` mount the namespace, at their next run. Empty: nowhere.
	MountPoint string `toml:"mount_point"`

	fuse.Config
}

// Gateway is the section [gateway].
type Gateway struct {
	// Enabled makes `up` run a gateway along with the other roles.
	Enabled bool `toml:"enabled"`
	// DataDir holds the lock and the addresses of a gateway.
	DataDir string `toml:"data_dir"`
	// HTTPListen is the address of /metrics, /healthz, /readyz and
	// /debug/pprof.
	HTTPListen string `toml:"http_listen"`
	// UnixSocket is the path of the local socket. Empty: where programs look for
	// it, /run/millrace/gateway.sock for root and ~/.millrace/gateway.sock for
	// others; or gateway.sock in the data directory, if the port of S3 is 0.
	UnixSocket string `toml:"unix_socket"`
	// WriteUIDs are the numeric IDs of local users who may write without a certificate,
	// whether through the gateway's socket, WebHDFS, commands, SDKs or their own mounts. Root, the
	// server's own user and security.admin_uids always may. -1 stands for all users. Grants
	// decide instead if security is required, and on the socket for users in
	// security.local_users.
	WriteUIDs []int `toml:"write_uids"`

	local.Config

	// The gateway's S3 endpoint.
	S3 S3 `toml:"s3"`
	// The gateway's WebHDFS endpoint, for Hadoop and Spark. gateway.s3.max_requests limits it
	// too.
	WebHDFS WebHDFS `toml:"webhdfs"`
}

// WebHDFS is the section [gateway.webhdfs].
type WebHDFS struct {
	// Listen is the address to which WebHDFS clients connect. Empty: none. If the default is in
	// use, the gateway runs without WebHDFS. Unless security is required, everybody who reaches it
	// may read.
	Listen string `toml:"listen"`

	webhdfs.Config
}

// S3 is the section [gateway.s3].
type S3 struct {
	// Listen is the address to which S3 clients connect.
	Listen string `toml:"listen"`

	s3.Config
}

// The default ports.
const (
	PortMaster     = 7760
	PortRaft       = 7761
	PortMasterHTTP = 7762
	PortWorker     = 7770
	PortData       = 7771
	PortWorkerHTTP = 7772
	PortMountHTTP  = 7782

	PortS3          = 7790
	PortWebHDFS     = 7791
	PortGatewayHTTP = 7792

	// Loopback is the default address of all listeners.
	Loopback = "127.0.0.1"
)

func onLoopback(port int) string { return net.JoinHostPort(Loopback, strconv.Itoa(port)) }

const envPrefix = "MILLRACE"

// DefaultSettings returns the default settings.
func DefaultSettings() *Settings {
	return &Settings{
		Cluster: Cluster{Masters: []string{onLoopback(PortMaster)}, LogLevel: "info", LogFormat: logging.Text},
		Tracing: otlp.DefaultConfig(),
		Master: Master{
			DataDir:    "~/.millrace/master",
			Listen:     onLoopback(PortMaster),
			RaftListen: onLoopback(PortRaft),
			HTTPListen: onLoopback(PortMasterHTTP),
			Config:     cachemaster.DefaultConfig(),
			Console:    console.DefaultConfig(),
		},
		Worker: Worker{
			DataDir:    "~/.millrace/worker",
			Listen:     onLoopback(PortWorker),
			DataListen: onLoopback(PortData),
			HTTPListen: onLoopback(PortWorkerHTTP),
			Config:     cacheworker.DefaultConfig(),
			MoveConfig: tier.DefaultMoves(),
		},
		Security: security.DefaultConfig(),
		Client:   client.DefaultConfig(),
		FUSE: FUSE{
			DataDir:    "~/.millrace/mount",
			HTTPListen: onLoopback(PortMountHTTP),
			Config:     fuse.DefaultConfig(),
		},
		Gateway: Gateway{
			Enabled:    true,
			DataDir:    "~/.millrace/gateway",
			HTTPListen: onLoopback(PortGatewayHTTP),
			WriteUIDs:  []int{},
			Config:     local.DefaultConfig(),
			S3:         S3{Listen: onLoopback(PortS3), Config: s3.DefaultConfig()},
			WebHDFS:    WebHDFS{Listen: onLoopback(PortWebHDFS), Config: webhdfs.DefaultConfig()},
		},
	}
}

// Elements is what a new element of an array of tables starts from.
func Elements() map[string]any { return map[string]any{"worker.tier": tier.DefaultConfig()} }

// Sources are where settings come from besides a file: the variables of an
// environment, with the names that they have.
func Sources(environ []string) config.Sources {
	return config.Sources{
		Prefix:   envPrefix,
		Environ:  environ,
		Aliases:  map[string]string{"MILLRACE_MASTERS": "cluster.masters"},
		Elements: Elements(),
	}
}

// Load reads and validates settings, and expands a leading ~ in directories. It also returns
// where each value comes from.
func Load(src config.Sources) (*Settings, *config.Loaded, error) {
	s := DefaultSettings()
	loaded, err := config.Load(s, src)
	if loaded == nil {
		return nil, nil, err
	}
	if err := loaded.Check(s.Validate()); err != nil {
		return nil, nil, err
	}
	s.atHome()
	return s, loaded, nil
}

// Validate checks the keys that belong to this package and asks the packages
// for theirs. Each line of the error begins with a key's path.
func (s *Settings) Validate() error {
	var list []error
	if len(s.Cluster.Masters) == 0 {
		list = append(list, errors.New("cluster.masters: want at least one HOST:PORT"))
	}
	for _, m := range s.Cluster.Masters {
		list = append(list, checkAddress("cluster.masters", m))
	}
	if len(s.Cluster.HostID) > maxHostID {
		list = append(list, fmt.Errorf("cluster.host_id: want at most %d bytes", maxHostID))
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(s.Cluster.LogLevel)); err != nil {
		list = append(list, fmt.Errorf("cluster.log_level: %q: want debug, info, warn or error", s.Cluster.LogLevel))
	}
	if f := s.Cluster.LogFormat; f != "" && f != logging.Text && f != logging.JSON {
		list = append(list, fmt.Errorf("cluster.log_format: %q: want text or json", f))
	}
	list = append(list, s.checkListens()...)
	for _, d := range []struct{ key, dir string }{
		{"master.data_dir", s.Master.DataDir},
		{"worker.data_dir", s.Worker.DataDir},
		{"fuse.data_dir", s.FUSE.DataDir},
		{"gateway.data_dir", s.Gateway.DataDir},
	} {
		if d.dir == "" {
			list = append(list, fmt.Errorf("%s: want a directory", d.key))
		}
	}
	c := s.ClientConfig(s.Cluster.Masters, "", security.Transport{})
	list = append(list,
		atPath("security", s.Security.Validate()),
		atPath("tracing", s.Tracing.Validate()),
		atPath("master", s.Master.Config.Validate()),
		atPath("master.console", s.Master.Console.Validate()),
		atPath("worker", s.Worker.Config.Validate()),
		atPath("worker", s.Worker.MoveConfig.Validate()),
		atPath("client", c.Validate()),
		atPath("fuse", s.FUSE.Config.Validate()),
		atPath("gateway", s.Gateway.Config.Validate()),
		security.CheckUIDs("gateway.write_uids", s.Gateway.WriteUIDs),
		atPath("gateway.s3", s.Gateway.S3.Config.Validate()),
		atPath("gateway.webhdfs", s.Gateway.WebHDFS.Config.Validate()))
	if address := s.Gateway.WebHDFS.Listen; address != "" {
		list = append(list, checkAddress("gateway.webhdfs.listen", address))
	}
	if d := s.Worker.MemoryDir; d != "" && !strings.HasPrefix(d, "~/") && !filepath.IsAbs(d) {
		list = append(list, fmt.Errorf("worker.memory_dir: %q is not an absolute path", d))
	}
	if len(s.Worker.Tiers) > 0 { // none may be given, up then makes one
		list = append(list, atPath("worker.tier", tier.ValidateAll(s.Worker.Tiers)))
	}
	return errors.Join(list...)
}

// atPath puts the path of a section before each line of its validation, unless
// it is there.
func atPath(path string, err error) error {
	if err == nil {
		return nil
	}
	var list []error
	for line := range strings.SplitSeq(err.Error(), "\n") {
		if !strings.HasPrefix(line, "[") {
			line = "." + strings.TrimPrefix(line, path+".")
		}
		list = append(list, errors.New(path+line))
	}
	return errors.Join(list...)
}

// checkListens checks the addresses that the roles listen on. Two of one role
// are on one host, and cannot be the same.
func (s *Settings) checkListens() []error {
	var list []error
	taken := map[string]string{}
	for _, l := range []struct{ role, key, address string }{
		{"master", "listen", s.Master.Listen},
		{"master", "raft_listen", s.Master.RaftListen},
		{"master", "http_listen", s.Master.HTTPListen},
		{"worker", "listen", s.Worker.Listen},
		{"worker", "data_listen", s.Worker.DataListen},
		{"worker", "http_listen", s.Worker.HTTPListen},
		{"fuse", "http_listen", s.FUSE.HTTPListen},
		{"gateway", "http_listen", s.Gateway.HTTPListen},
		{"gateway", "s3.listen", s.Gateway.S3.Listen},
	} {
		key := l.role + "." + l.key
		if err := checkAddress(key, l.address); err != nil {
			list = append(list, err)
			continue
		}
		if _, port, _ := net.SplitHostPort(l.address); port == "0" {
			continue
		}
		if other, ok := taken[l.role+" "+l.address]; ok {
			list = append(list, fmt.Errorf("%s: %s is that of %s", key, l.address, other))
		}
		taken[l.role+" "+l.address] = key
	}
	return list
}

func checkAddress(key, addr string) error {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("%s: %q is not HOST:PORT", key, addr)
	}
	return nil
}

// ClientConfig is the section [client] with the masters to talk to, for a program
// of that version.
func (s *Settings) ClientConfig(masters []string, version string, through security.Transport) client.Config {
	c := s.Client
	c.Masters, c.HostID, c.Version = masters, s.Cluster.HostID, version
	c.Security = through
	return c
}
