package launch

import (
	"context"
	"net"
	"os"

	"millrace/client"
	"millrace/csi"
	"millrace/csi/mounter"
	"millrace/csi/registration"
	"millrace/internal/daemon"
	"millrace/internal/security"
)

const csiRole = "csi-0"

// CSIPlan is what RunCSI is to serve.
type CSIPlan struct {
	Name       string // of the driver
	Socket     string // of the plugin
	HTTPListen string
	Controller bool // serve the controller

	// The rest is for the service of a node, which an empty NodeID leaves out.
	NodeID             string
	MounterSocket      string
	RegistrationSocket string // empty: something else tells the kubelet of the plugin
	Grants             csi.Grants
}

// RunCSI runs the CSI plugin in this process until ctx ends.
func RunCSI(ctx context.Context, s *Settings, d Deps, p CSIPlan) error {
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	if err := n.startCSI(ctx, p); err != nil {
		return n.fail(ctx, err)
	}
	return n.finish(ctx)
}

func (n *node) startCSI(ctx context.Context, p CSIPlan) error {
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	through, err := n.secure(ctx, security.Client, os.TempDir(), reg)
	if err != nil {
		return err
	}
	plugin := &csi.Plugin{Name: p.Name, Version: n.deps.Version, Log: n.log.With("role", "csi")}
	c, err := n.dialCSI(ctx, "csi plugin", through)
	if err != nil {
		return err
	}
	if p.NodeID != "" {
		plugin.Node = &csi.Node{ID: p.NodeID, Grants: p.Grants, Client: c, Mounter: mounter.NewClient(p.MounterSocket)}
	}
	if p.Controller {
		plugin.Controller = &csi.Controller{Client: c}
	}
	if err := n.serveSocket(ctx, "the CSI plugin", p.Socket, "--socket", plugin.Serve); err != nil {
		return err
	}
	if p.RegistrationSocket != "" {
		announce := func(ctx context.Context, l net.Listener) error { return registration.Serve(ctx, l, p.Name, p.Socket) }
		if err := n.serveSocket(ctx, "the registration", p.RegistrationSocket, "--registration-socket", announce); err != nil {
			return err
		}
	}
	return n.startCSIOps(ctx, p.HTTPListen, through, reg, func() error { return nil })
}

// dialCSI returns a client that is closed with the node.
func (n *node) dialCSI(ctx context.Context, name string, through security.Transport) (*client.Client, error) {
	conf := n.settings.ClientConfig(n.settings.Cluster.Masters, n.deps.Version, through)
	conf.Name = onThisHost(name)
	c, err := client.Dial(ctx, conf, n.log, nil)
	if err == nil {
		n.closers = append(n.closers, c.Close)
	}
	return c, err
}

// serveSocket starts a part of the CSI driver on a Unix socket.
func (n *node) serveSocket(ctx context.Context, what, path, flag string, serve func(context.Context, net.Listener) error) error {
	l, err := n.listen(ctx, csiRole, what, daemon.Endpoint{What: what, Setting: flag, Network: "unix", Address: path})
	if err != nil {
		return err
	}
	n.group.Start(ctx, what, func(ctx context.Context) error { return serve(ctx, l) })
	return nil
}

// startCSIOps comes last in a process of the CSI driver.
func (n *node) startCSIOps(ctx context.Context, address string, through security.Transport, metrics *daemon.Registry, ready func() error) error {
	l, err := n.listen(ctx, csiRole, "http", daemon.Endpoint{What: "the driver's HTTP", Setting: "--http-listen", Network: "tcp", Address: address})
	if err != nil {
		return err
	}
	n.group.Start(ctx, "CSI HTTP", n.opsServer(csiRole, l, through, metrics, ready).Run)
	return nil
}
