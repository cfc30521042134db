package main

import (
	"github.com/spf13/cobra"

	"millrace/launch"
)

func newGatewayCommand(a *app) *cobra.Command {
	bind := bindings{
		"data-dir": "gateway.data_dir", "s3-listen": "gateway.s3.listen", "http-listen": "gateway.http_listen",
		"unix-socket": "gateway.unix_socket",
	}
	c := &cobra.Command{
		Use:   "gateway",
		Short: "Run a gateway in the foreground: Python, S3 clients and others of this host read through it",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, _, err := a.settings(cmd, bind)
			if err != nil {
				return err
			}
			return launch.RunGateway(cmd.Context(), s, a.deps(s))
		},
	}
	f := c.Flags()
	f.String("data-dir", "", "`DIR` of the lock and the addresses")
	f.String("s3-listen", "", "`HOST:PORT` of the S3 protocol")
	f.String("http-listen", "", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
	f.String("unix-socket", "", "`PATH` of the local socket")
	return c
}
