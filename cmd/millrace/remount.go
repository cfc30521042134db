package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"millrace/launch"
)

func newRemountCommand(a *app) *cobra.Command {
	var binary, options string
	c := &cobra.Command{
		Use:   "remount MOUNTPOINT",
		Short: "Upgrade a mount to this binary, while programs keep using it",
		Long: `Has the process of a mount continue with this binary. Open files, mappings, working
directories and locks stay, and calls wait for a moment. The process keeps its ID and its
arguments, and reads its configuration file again. If the mount belongs to "millrace up", all
its roles restart. If the new binary does not start, the old one continues, and this command
fails. It needs Linux 6.9.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if binary == "" {
				binary, err = os.Executable()
			} else {
				binary, err = launch.Absolute(binary)
			}
			if err == nil {
				binary, err = filepath.EvalSymlinks(binary)
			}
			if err != nil {
				return err
			}
			version, pause, err := launch.Remount(cmd.Context(), args[0], binary, options)
			if err == nil {
				_, _ = fmt.Fprintf(a.stderr, "%s is served by millrace %s, after a pause of %v\n", args[0], version, pause.Round(time.Millisecond))
			}
			return err
		},
	}
	c.Flags().StringVar(&binary, "binary", "", "continue with the binary at `PATH` instead")
	c.Flags().StringVarP(&options, "options", "o", "", "fail unless these mount `OPTIONS` are in effect; a remount changes none")
	return c
}
