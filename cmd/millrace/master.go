package main

import (
	"github.com/spf13/cobra"

	"millrace/launch"
)

func newMasterCommand(a *app) *cobra.Command {
	bind := bindings{"data-dir": "master.data_dir", "listen": "master.listen", "raft-listen": "master.raft_listen", "http-listen": "master.http_listen"}
	c := &cobra.Command{
		Use:   "master",
		Short: "Run a master in the foreground",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, _, err := a.settings(cmd, bind)
			if err != nil {
				return err
			}
			return launch.RunMaster(cmd.Context(), s, a.deps(s))
		},
	}
	f := c.Flags()
	f.String("data-dir", "", "`DIR` of the master's state")
	f.String("listen", "", "`HOST:PORT` of the gRPC service")
	f.String("raft-listen", "", "`HOST:PORT` for Raft traffic between masters")
	f.String("http-listen", "", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
	return c
}
