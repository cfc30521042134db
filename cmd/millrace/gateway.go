package main

import (
	"github.com/spf13/cobra"

	"millrace/launch"
)

func newGatewayCommand(a *app) *cobra.Command {
	bind := bindings{
		"data-dir": "gateway.data_dir", "s3-listen": "gateway.s3.listen", "http-listen": "gateway.http_listen",
		"unix-socket": "gateway.unix_socket", "webhdfs-listen": "gateway.webhdfs.listen",
	}
	c := &cobra.Command{
		Use:   "gateway",
		Short: "Run a gateway in the foreground, through which Python, S3 clients and Hadoop read and write",
		Long: `Runs a gateway in the foreground. Programs read and write through it: Python by a local
socket, S3 clients by the S3 protocol, and Hadoop and Spark by WebHDFS.

Writing needs a writable under-store. Through the socket and WebHDFS, root, the gateway's own
user, and the users in gateway.write_uids and security.admin_uids may write. S3 clients need a
key from gateway.s3.credentials_file. Other users read if they are in security.read_uids.
With security on, grants decide too.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, _, err := a.settings(cmd, bind)
			if err != nil {
				return err
			}
			return launch.RunGateway(cmd.Context(), s, a.deps(s))
		},
	}
	f := c.Flags()
	f.String("data-dir", "", "`DIR` for the lock file and addresses.json")
	f.String("s3-listen", "", "`HOST:PORT` of the S3 endpoint")
	f.String("webhdfs-listen", "", "`HOST:PORT` of the WebHDFS endpoint")
	f.String("http-listen", "", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
	f.String("unix-socket", "", "`PATH` of the local socket")
	return c
}
