package main

import (
	"net"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"millrace/csi"
	"millrace/csi/certs"
	"millrace/internal/access"
	"millrace/launch"
)

func newCSICommand(a *app) *cobra.Command {
	p := launch.CSIPlan{Grants: csi.Grants{}}
	var grants, inlinePaths []string
	var inlineWritable bool
	c := &cobra.Command{
		Use:   "csi",
		Short: "Run the CSI plugin, which provides volumes to Kubernetes pods",
		Long:  "Runs the CSI plugin in the foreground: as a node plugin, as the controller, or both. The Helm chart starts it.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !filepath.IsAbs(p.Socket):
				return usagef("--socket: want an absolute path")
			case p.NodeID == "" && !p.Controller:
				return usagef("--node or --controller is needed")
			case p.NodeID != "" && p.MounterSocket == "":
				return usagef("--node needs --mounter-socket")
			}
			level := access.Read
			if inlineWritable {
				level = access.Write
			}
			for _, dir := range inlinePaths {
				grants = append(grants, csi.AllNamespaces+":"+level.String()+":"+dir)
			}
			for _, grant := range grants {
				if err := p.Grants.Add(grant); err != nil {
					return usageError{err}
				}
			}
			s, _, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			return launch.RunCSI(cmd.Context(), s, a.deps(s), p)
		},
	}
	f := c.Flags()
	csiListenFlags(f, &p.Socket, &p.HTTPListen)
	f.StringVar(&p.Name, "driver-name", csi.DefaultName, "`NAME` of the driver in volumes and storage classes")
	f.BoolVar(&p.Controller, "controller", false, "run the controller, which creates and deletes dynamic volumes")
	f.StringVar(&p.NodeID, "node", "", "serve the kubelet of the node with this `NAME`")
	f.StringVar(&p.MounterSocket, "mounter-socket", "", "`PATH` of the socket of this node's mounter")
	f.StringVar(&p.RegistrationSocket, "registration-socket", "", "`PATH` of the socket to create in the kubelet's plugins_registry directory")
	f.StringArrayVar(&grants, "grant", nil, "let the pods of a Kubernetes namespace mount a path inline or by a shared class, as `NAMESPACE:read|write:PATH`; may be repeated")
	f.StringArrayVar(&inlinePaths, "inline-path", nil, "`PATH` that is granted to all Kubernetes namespaces; may be repeated")
	f.BoolVar(&inlineWritable, "inline-writable", false, "let pods write at each --inline-path")
	c.AddCommand(newCSIMounterCommand(a), newCSICertsCommand(a))
	return c
}

func newCSICertsCommand(a *app) *cobra.Command {
	var k certs.Keeper
	c := &cobra.Command{
		Use:   "certs RELEASE NAMESPACE",
		Short: "Make and renew the certificates of a Helm release, in Kubernetes Secrets",
		Args:  cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, _, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			k.Release, k.Namespace, k.Log = args[0], args[1], a.logger(s)
			k.Server = net.JoinHostPort(a.environ.Get("KUBERNETES_SERVICE_HOST"), a.environ.Get("KUBERNETES_SERVICE_PORT"))
			return k.Run(cmd.Context())
		},
	}
	c.Flags().StringVar(&k.ClusterDomain, "cluster-domain", "cluster.local", "`DOMAIN` of the Services, whose names the certificates have")
	return c
}

func newCSIMounterCommand(a *app) *cobra.Command {
	var p launch.MounterPlan
	c := &cobra.Command{
		Use:   "mounter",
		Short: "Keep a node's volumes mounted, even while the plugin restarts",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if p.Socket == "" || p.DataDir == "" {
				return usagef("--socket and --data-dir are needed")
			}
			s, _, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
				if f.Changed {
					p.Flags = append(p.Flags, "--"+f.Name+"="+f.Value.String())
				}
			})
			return launch.RunMounter(cmd.Context(), s, a.deps(s), p)
		},
	}
	csiListenFlags(c.Flags(), &p.Socket, &p.HTTPListen)
	c.Flags().BoolVar(&p.TakeOver, "take-over", false, "take the volumes over from a mounter that has the same --data-dir and --socket, while pods use them")
	c.Flags().StringVar(&p.DataDir, "data-dir", "", "`DIR` that records the volumes; it must outlive this process")
	return c
}

func csiListenFlags(f *pflag.FlagSet, socket, http *string) {
	f.StringVar(socket, "socket", "", "`PATH` of the Unix socket to listen on")
	f.StringVar(http, "http-listen", launch.Loopback+":0", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
}
