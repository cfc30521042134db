package launch

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"millrace/client"
	"millrace/gateway/judge"
	"millrace/gateway/local"
	"millrace/gateway/s3"
	"millrace/gateway/webhdfs"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/wait"
)

const (
	gatewayRole = "gateway-0"
	// gatewaySocketName is the name of the local socket, in the data directory of the
	// gateway or where programs look for it.
	gatewaySocketName = "gateway.sock"
	// systemRuntime is where programs of all users look for the socket of a gateway that
	// runs as root.
	systemRuntime = "/run/millrace"
	// ownRuntime is where programs look for the socket of their own user's gateway.
	ownRuntime = "~/.millrace"
)

// gatewayListeners are the sockets of a gateway. One whose default port was in use may be nil.
type gatewayListeners struct{ s3, webhdfs, unix, http net.Listener }

// listenGateway opens the sockets of a gateway. With lenient, a default port that is in use is
// skipped with a warning. That of WebHDFS always is, since gateways that were set up without it
// may share a host.
func (n *node) listenGateway(ctx context.Context, lenient bool) (l gatewayListeners, err error) {
	c := &n.settings.Gateway
	for _, s := range []struct {
		to     *net.Listener
		name   string
		e      daemon.Endpoint
		normal int
	}{
		{&l.s3, "s3", tcp("the gateway's S3", c.S3.Listen, "--s3-port", "gateway.s3.listen"), PortS3},
		{&l.http, "http", tcp("the gateway's HTTP", c.HTTPListen, "--gateway-http-port", "gateway.http_listen"), PortGatewayHTTP},
		{&l.webhdfs, "webhdfs", tcp("the gateway's WebHDFS", c.WebHDFS.Listen, "--webhdfs-port", "gateway.webhdfs.listen"), PortWebHDFS},
	} {
		if s.e.Address == "" {
			continue
		}
		listener, err := n.listen(ctx, gatewayRole, s.name, s.e)
		switch {
		case err == nil:
			*s.to = listener
		case errors.Is(err, errs.Busy) && (lenient || s.e.Address == onLoopback(PortWebHDFS)) && strings.HasSuffix(s.e.Address, ":"+strconv.Itoa(s.normal)):
			n.log.WarnContext(ctx, "an address of the gateway is in use; running without it", "role", "gateway", "error", err)
		default:
			return l, err
		}
	}
	l.unix, err = n.listenLocal(ctx, lenient)
	return l, err
}

// listenLocal opens the socket for local programs, at the configured path or the well-known one.
// It is in the data directory instead if the ports are random, since several gateways may then
// run, or if lenient is set and the well-known path cannot be used.
func (n *node) listenLocal(ctx context.Context, lenient bool) (net.Listener, error) {
	c := &n.settings.Gateway
	own := func() (net.Listener, error) {
		path, err := daemon.SocketPath(c.DataDir, gatewaySocketName)
		if err != nil {
			return nil, err
		}
		return n.listenUnix(ctx, path)
	}
	if c.UnixSocket != "" {
		return n.listenUnix(ctx, c.UnixSocket)
	}
	if strings.HasSuffix(c.S3.Listen, ":0") {
		return own()
	}
	dir, err := runtimeDir()
	var l net.Listener
	if err == nil {
		l, err = n.listenUnix(ctx, filepath.Join(dir, gatewaySocketName))
	}
	if err == nil || !lenient {
		return l, err
	}
	if l, err2 := own(); err2 == nil {
		n.log.WarnContext(ctx, "the local socket is not at its default path: programs need MILLRACE_GATEWAY to find it",
			"role", "gateway", "socket", l.Addr().String(), "reason", err)
		return l, nil
	}
	return nil, err
}

// listenUnix opens a socket to which all users can connect. The gateway authorizes each, and can
// then tell those whom it refuses why.
func (n *node) listenUnix(ctx context.Context, path string) (net.Listener, error) {
	l, err := n.listen(ctx, gatewayRole, "unix", daemon.Endpoint{
		What: "the gateway's local socket", Network: "unix", Address: path, Setting: "gateway.unix_socket",
	})
	if err != nil {
		return nil, err
	}
	return l, errs.Wrap(os.Chmod(path, 0o666), "open to all users", path) //nolint:gosec // as said above
}

// runtimeDir returns the directory in which programs look for the local socket of this
// user's gateway, and makes it if need be.
func runtimeDir() (string, error) {
	dir := systemRuntime
	if os.Geteuid() != 0 {
		var err error
		if dir, err = expandHome(ownRuntime); err != nil {
			return "", err
		}
	}
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return dir, nil
	}
	if err == nil { // whatever the umask says
		err = os.Chmod(dir, 0o755) //nolint:gosec // for programs of all users
	}
	return dir, errs.Wrap(err, "make the directory of the gateway's socket", dir)
}

// idler reports since when it has been unused; the zero time while it is in use.
type idler interface {
	IdleSince() time.Time
	// KeepIdle makes an idle connection count as use for as long as its program keeps it.
	KeepIdle()
}

// startGateway makes the servers of a gateway and starts them. files is how many it may
// keep open where the settings do not say.
func (n *node) startGateway(ctx context.Context, l gatewayListeners, masters []string, files int) (idler, error) {
	c := &n.settings.Gateway
	log := n.log.With("role", "gateway")
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	through, err := n.secure(ctx, security.Gateway, c.DataDir, reg)
	if err != nil {
		return nil, err
	}
	conf := n.settings.ClientConfig(masters, n.deps.Version, through)
	conf.Name = onThisHost("gateway " + l.unix.Addr().String())
	if conf.Descriptors == 0 {
		conf.Descriptors = files
	}
	conf.Gateway = &client.GatewayStatus{Socket: l.unix.Addr().String()}
	if l.s3 != nil {
		conf.Gateway.S3 = l.s3.Addr().String()
	}
	if l.webhdfs != nil {
		conf.Gateway.WebHDFS, conf.Gateway.Advertised = l.webhdfs.Addr().String(), c.WebHDFS.Advertised(l.webhdfs.Addr())
	}
	if host, err := os.Hostname(); err == nil {
		conf.Gateway.Host = host
	}
	cl, err := client.Dial(ctx, conf, log, reg)
	if err != nil {
		return nil, err
	}
	servers := daemon.NewGroup(n.log)
	servers.Start(ctx, "gateway's client", func(ctx context.Context) error {
		<-ctx.Done()
		return cl.Close()
	})
	fail := func(err error) (idler, error) {
		servers.Fail(err)
		return nil, servers.Wait(ctx)
	}
	callers := judge.New(through, cl)
	loc, err := local.New(c.Config, local.Deps{
		Client: local.ClientOf(cl), Listener: l.unix, DescriptorUIDs: n.settings.Worker.DescriptorUIDs, Version: n.deps.Version,
		Judge: callers,
	}, log, reg)
	if err != nil {
		return fail(err)
	}
	servers.Start(ctx, "local socket", loc.Run)
	if l.s3 != nil {
		cfg := c.S3.Config
		cfg.Judge = callers
		srv, err := s3.New(cfg, s3.ClientOf(cl), l.s3, log, reg)
		if err != nil {
			return fail(err)
		}
		servers.Start(ctx, "S3", srv.Run)
	}
	if l.webhdfs != nil {
		srv, err := webhdfs.New(c.WebHDFS.Config, webhdfs.Deps{
			Client: cl, Listener: l.webhdfs, Judge: callers, MaxRequests: c.S3.MaxRequests,
		}, log, reg)
		if err != nil {
			return fail(err)
		}
		servers.Start(ctx, "WebHDFS", srv.Run)
	}
	if l.http != nil {
		servers.Start(ctx, "gateway HTTP", n.opsServer("gateway", l.http, through, reg, func() error { return nil }).Run)
	}
	n.group.Start(ctx, "gateway", servers.Wait)
	return loc, nil
}

// exitWhenIdle ends this process when the gateway has been unused for that long.
func (n *node) exitWhenIdle(ctx context.Context, gateway idler, after time.Duration) {
	gateway.KeepIdle()
	n.group.Start(ctx, "idle end", func(ctx context.Context) error {
		for {
			left := after
			if since := gateway.IdleSince(); !since.IsZero() {
				left = after - time.Since(since)
			}
			if left <= 0 {
				n.log.InfoContext(ctx, "the gateway is idle; exiting", "after", after)
				return daemon.ErrDone
			}
			if wait.For(ctx, max(left, pollInterval)) != nil {
				return nil //nolint:nilerr // it was stopped while it waited
			}
		}
	})
}

// RunGateway runs a gateway in this process until ctx ends or it does.
func RunGateway(ctx context.Context, s *Settings, d Deps) error {
	if err := s.NeedDirs("gateway"); err != nil {
		return err
	}
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	if err := n.lock(s.Gateway.DataDir, "--data-dir or gateway.data_dir"); err != nil {
		return n.fail(ctx, err)
	}
	l, err := n.listenGateway(ctx, false)
	if err != nil {
		return n.fail(ctx, err)
	}
	if err := n.addresses.Write(s.Gateway.DataDir); err != nil {
		return n.fail(ctx, err)
	}
	limit, err := OpenFilesLimit()
	if err != nil {
		return n.fail(ctx, err)
	}
	if _, err := n.startGateway(ctx, l, s.Cluster.Masters, filesOfGateway(limit, false, false)); err != nil {
		return n.fail(ctx, err)
	}
	return n.serve(ctx, func() error { return nil })
}
