package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"millrace/internal/size"
	"millrace/launch"
	"millrace/tier"
)

func newWorkerCommand(a *app) *cobra.Command {
	bind := bindings{
		"data-dir": "worker.data_dir", "listen": "worker.listen", "data-listen": "worker.data_listen",
		"http-listen": "worker.http_listen", "unix-socket": "worker.unix_socket", "memory": "worker.memory",
	}
	var caches []string
	c := &cobra.Command{
		Use:   "worker",
		Short: "Run a worker in the foreground",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, _, err := a.settings(cmd, bind)
			if err != nil {
				return err
			}
			if s.Worker.Tiers, err = cacheTiers(caches, s.Worker.Tiers); err != nil {
				return err
			}
			return launch.RunWorker(cmd.Context(), s, a.deps(s))
		},
	}
	f := c.Flags()
	f.String("data-dir", "", "`DIR` for the worker's identity and state, not for cached data")
	f.StringArrayVar(&caches, "cache", nil, "cache directory, `DIR:SIZE[:memory|ssd|hdd]`; may be repeated")
	addMemoryFlag(f, "`SIZE` of a memory tier, in /dev/shm (default none)")
	f.String("listen", "", "`HOST:PORT` of the gRPC service")
	f.String("data-listen", "", "`HOST:PORT` of the data plane")
	f.String("http-listen", "", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
	f.String("unix-socket", "", "`PATH` of the data plane's Unix socket, for local clients")
	return c
}

// cacheTiers returns the cache directories that the flags name, or those of
// the configuration.
func cacheTiers(flags []string, configured []tier.Config) ([]tier.Config, error) {
	if len(flags) == 0 {
		return configured, nil
	}
	all := make([]tier.Config, len(flags))
	for i, flag := range flags {
		var err error
		if all[i], err = parseCache(flag); err != nil {
			return nil, usageError{err}
		}
	}
	if err := tier.ValidateAll(all); err != nil {
		return nil, usagef("--cache%w", err)
	}
	return all, nil
}

// parseCache reads DIR:SIZE[:memory|ssd|hdd]. DIR may hold colons.
func parseCache(s string) (tier.Config, error) {
	c := tier.DefaultConfig()
	rest := s
	dir, last, ok := strings.CutLast(rest, ":")
	if m := tier.Medium(last); ok && (m == tier.Memory || m == tier.SSD || m == tier.HDD) {
		c.Medium = m
		rest = dir
		dir, last, ok = strings.CutLast(rest, ":")
	}
	if !ok || dir == "" {
		return c, fmt.Errorf("--cache %q: want DIR:SIZE or DIR:SIZE:MEDIUM, where MEDIUM is memory, ssd or hdd", s)
	}
	var err error
	if c.Capacity, err = size.ParseBytes(last); err != nil {
		return c, fmt.Errorf("--cache %q: %w", s, err)
	}
	if c.Dir, err = launch.Absolute(dir); err != nil {
		return c, fmt.Errorf("--cache %q: %w", s, err)
	}
	if err := c.Validate(); err != nil {
		return c, fmt.Errorf("--cache %q: %w", s, err)
	}
	return c, nil
}

func addMemoryFlag(f *pflag.FlagSet, usage string) {
	f.Var(new(size.Bytes), "memory", usage)
	f.Lookup("memory").DefValue = "" // the usage says it
}
