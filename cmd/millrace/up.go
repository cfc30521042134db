package main

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"millrace/fuse"
	"millrace/internal/config"
	"millrace/internal/size"
	"millrace/launch"
	"millrace/launch/process"
)

// defaultUpDir is the data directory of `up` unless the user names another.
const defaultUpDir = "~/.millrace"

// upFlags is the command line of `up`.
type upFlags struct {
	dataDir      string
	caches       []string
	ufsOptions   []string
	mountOptions string
	listen       string
	noGateway    bool
	idleExit     size.Duration
	background   bool
	numMasters   int
	numWorkers   int
	memory       size.Bytes
	cpus         float64
}

// portFlag is a flag that moves one port, and the key that it sets.
type portFlag struct {
	flag, key, what string
	port            uint16 // by default
}

func portFlags() []portFlag {
	return []portFlag{
		{"master-port", "master.listen", "the master's gRPC service", launch.PortMaster},
		{"raft-port", "master.raft_listen", "the master's Raft transport", launch.PortRaft},
		{"master-http-port", "master.http_listen", "the master's HTTP server", launch.PortMasterHTTP},
		{"worker-port", "worker.listen", "the worker's gRPC service", launch.PortWorker},
		{"data-port", "worker.data_listen", "the worker's data plane", launch.PortData},
		{"worker-http-port", "worker.http_listen", "the worker's HTTP server", launch.PortWorkerHTTP},
		{"mount-http-port", "fuse.http_listen", "the mount's HTTP server", launch.PortMountHTTP},
		{"s3-port", "gateway.s3.listen", "the gateway's S3 endpoint, on loopback", launch.PortS3},
		{"webhdfs-port", "gateway.webhdfs.listen", "the gateway's WebHDFS endpoint, on loopback", launch.PortWebHDFS},
		{"gateway-http-port", "gateway.http_listen", "the gateway's HTTP server", launch.PortGatewayHTTP},
	}
}

func newUpCommand(a *app) *cobra.Command {
	var u upFlags
	c := &cobra.Command{
		Use:   "up URI [MOUNTPOINT]",
		Short: "Run a cluster on this host, with an under-store bound at /",
		Long: `Runs a whole cluster in the foreground: a master, a worker, a gateway for Python and S3
clients, and a FUSE mount if MOUNTPOINT is given. The under-store URI (s3://bucket/prefix,
az://container, gs://bucket, hdfs://namenode/dir or file:///dir) is bound at /. With native: the
cluster keeps the files itself, in its data directory.

It serves only the user who starts it and root. Under sudo, the calling user can also read, write
and pin, and use the mount. --mount-opt allow_other opens the mount to all users of the host, as
file modes allow. security.read_uids admits further users by all other ways.

When reads work, it prints one line to standard output, with - if there is no mount point:

  ready URI MOUNTPOINT http://MASTER_HTTP

SIGTERM or Ctrl-C stops it cleanly, and a second one stops it at once. A restart with the same
URI finds its cache warm. --ufs-opt replaces all options of the last start; changing the
endpoint or the keys keeps the cache.

With write=back it uploads what is pending before it stops. If changes are refused, or uploads
fail for 20 s, it exits 1; they stay in DATA_DIR, and the next start uploads them.

With --num-masters or --num-workers, masters and workers run as separate processes, and are
restarted if they exit. Instance n of a role adds 100·n to its ports, and has its own directory
in DATA_DIR. --cache and --memory are divided among the workers. You can add workers at a later
start, but the masters and their addresses cannot change. For the copies of native files each
worker counts as a host, although they share this one's disk.`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && !u.background && a.process.NeedsSupervisor(a.args) {
				return a.supervise(cmd.Context(), true)
			}
			s, loaded, err := a.settings(cmd, bindings{"memory": "worker.memory"})
			if err != nil {
				return err
			}
			p, err := u.plan(cmd, s, loaded, args)
			if err != nil {
				return err
			}
			if u.background {
				err := startInBackground(cmd.Context(), a, "it serves "+args[0]+" as", p.DataDir)
				if master, unknown := process.Addresses(p.DataDir, "master"); err == nil && unknown == nil && master["http"] != "" && s.Master.Console.Enabled {
					fmt.Fprintln(a.stderr, "its console is at", s.ConsoleURL(master["http"]))
				}
				return err
			}
			return launch.Up(cmd.Context(), s, a.deps(s), *p, func(r launch.Running) error {
				point := p.MountPoint
				if point == "" {
					point = "-"
				}
				_, err := fmt.Fprintf(a.stdout, "ready %s %s http://%s\n", args[0], point, r.MasterHTTP)
				return err
			})
		},
	}
	f := c.Flags()
	f.StringVar(&u.dataDir, "data-dir", defaultUpDir, "`DIR` for all state of the cluster")
	f.StringArrayVar(&u.caches, "cache", nil, "cache directory, `DIR:SIZE[:memory|ssd|hdd]`; may be repeated (default DATA_DIR/cache with 80% of the free space)")
	addMemoryFlag(f, "`SIZE` of the memory tier, in /dev/shm; 0 for none (default a quarter of the host's memory)")
	addUFSOptFlag(c, &u.ufsOptions)
	f.StringVar(&u.mountOptions, "mount-opt", "", "mount `OPTIONS`, separated by commas: hard, allow_other, uid=, gid=, umask=, file_mode=, dir_mode=, noacl, noexec, list_xattrs, passthrough=auto|off, no_open, read_ahead=, locks=cluster|local, nonempty")
	f.StringVar(&u.listen, "listen", launch.Loopback, "`IP` address to listen on")
	for _, p := range portFlags() {
		f.Uint16(p.flag, p.port, "`PORT` of "+p.what+"; 0 lets the system choose")
	}
	f.BoolVar(&u.noGateway, "no-gateway", false, "run no gateway: no local socket for Python, and no S3")
	f.BoolVar(&u.background, "background", false, "keep running in the background, and return once reads work; logs go to DATA_DIR/log")
	f.Var(&u.idleExit, "idle-exit", "exit when no program has been connected to the local socket for this `TIME`, such as 15m")
	f.Lookup("idle-exit").DefValue = ""
	f.IntVar(&u.numMasters, "num-masters", 0, "run `N` masters as separate processes: 1, 3 or 5")
	f.IntVar(&u.numWorkers, "num-workers", 0, "run `N` workers as separate processes")
	f.Var(&u.memory, "instance-memory", "memory limit (`SIZE`) of each separate process; sets GOMEMLIMIT, and a cgroup limit if possible")
	f.Lookup("instance-memory").DefValue = ""
	f.Float64Var(&u.cpus, "instance-cpus", 0, "limit each separate process to `N` cores; sets GOMAXPROCS, and a cgroup limit if possible")
	f.Bool("random-ports", false, "let the system choose every port; DATA_DIR/addresses.json lists them")
	return c
}

// plan is what the flags and arguments ask for. Some of it is entered in the
// settings.
func (u *upFlags) plan(cmd *cobra.Command, s *launch.Settings, loaded *config.Loaded, args []string) (*launch.Plan, error) {
	p := &launch.Plan{MountOptions: u.mountOptions, IdleExit: u.idleExit.Std(), Masters: u.numMasters, Workers: u.numWorkers, Limits: launch.Limits{Memory: u.memory, CPUs: u.cpus}}
	var err error
	if p.URI, err = checkURI(args[0]); err != nil {
		return nil, err
	}
	if p.UFSOptions, err = parseUFSOptions(u.ufsOptions); err != nil {
		return nil, err
	}
	if s.FUSE.Config, err = fuse.ParseOptions(s.FUSE.Config, u.mountOptions); err != nil {
		return nil, usageError{err}
	}
	if len(args) > 1 {
		if p.MountPoint, err = launch.Absolute(args[1]); err != nil {
			return nil, err
		}
	}
	if p.DataDir, err = launch.Absolute(u.dataDir); err != nil {
		return nil, err
	}
	if p.Caches, err = cacheTiers(u.caches, s.Worker.Tiers); err != nil {
		return nil, err
	}
	if net.ParseIP(u.listen) == nil {
		return nil, usagef("--listen %q: want an IP address", u.listen)
	}
	if err := u.checkInstances(); err != nil {
		return nil, err
	}
	p.MemoryGiven = loaded.Origin("worker.memory") != ""
	s.Gateway.Enabled = s.Gateway.Enabled && !u.noGateway
	if u.idleExit > 0 && !s.Gateway.Enabled {
		return nil, usagef("--idle-exit needs a gateway, whose clients it counts")
	}
	return p, u.ports(cmd, s, loaded)
}

// checkInstances refuses wrong flags about several instances.
func (u *upFlags) checkInstances() error {
	switch {
	case !slices.Contains([]int{0, 1, 3, 5}, u.numMasters):
		return usagef("--num-masters %d: want 1, 3 or 5", u.numMasters)
	case u.numWorkers < 0 || u.numWorkers > launch.MaxInstances:
		return usagef("--num-workers %d: want 1 to %d", u.numWorkers, launch.MaxInstances)
	case u.cpus < 0:
		return usagef("--instance-cpus %v: want a number above 0", u.cpus)
	}
	return nil
}

// ports sets the addresses to listen on as the flags say.
func (u *upFlags) ports(cmd *cobra.Command, s *launch.Settings, loaded *config.Loaded) error {
	random, err := cmd.Flags().GetBool("random-ports")
	if err != nil {
		return err
	}
	for _, a := range listensOf(s) {
		if *a.address == "" && !cmd.Flags().Changed(a.flag) { // it is turned off
			continue
		}
		host, port, err := net.SplitHostPort(cmp.Or(*a.address, launch.Loopback+":0"))
		if err != nil {
			return err
		}
		switch {
		case a.address == &s.Gateway.S3.Listen, a.address == &s.Gateway.WebHDFS.Listen: // --listen is for the cluster's own protocols
		case cmd.Flags().Changed("listen") || loaded.Origin(a.key) == "":
			host = u.listen
		}
		if random {
			port = "0"
		}
		if cmd.Flags().Changed(a.flag) {
			n, err := cmd.Flags().GetUint16(a.flag)
			if err != nil {
				return err
			}
			port = strconv.Itoa(int(n))
		}
		*a.address = net.JoinHostPort(host, port)
	}
	return nil
}

// listenKey is an address of the settings, and the flag and key that set it.
type listenKey struct {
	address   *string
	flag, key string
}

func listensOf(s *launch.Settings) []listenKey {
	addresses := []*string{
		&s.Master.Listen, &s.Master.RaftListen, &s.Master.HTTPListen,
		&s.Worker.Listen, &s.Worker.DataListen, &s.Worker.HTTPListen, &s.FUSE.HTTPListen,
		&s.Gateway.S3.Listen, &s.Gateway.WebHDFS.Listen, &s.Gateway.HTTPListen,
	}
	var list []listenKey
	for i, p := range portFlags() {
		list = append(list, listenKey{addresses[i], p.flag, p.key})
	}
	return list
}
