package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"millrace/bench/suite"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/size"
	"millrace/internal/testenv"
	"millrace/test/relay"
)

const usage = `usage: bench [FLAGS] [BUILD...]   measure builds of millrace side by side (default bin/millrace)
       bench policy [FLAGS]       replay traces against eviction policies`

func (p *plan) parse(args []string) error {
	flags, r := flag.NewFlagSet("bench", flag.ExitOnError), &p.runner
	flags.Usage = func() {
		fmt.Fprintln(flags.Output(), usage)
		flags.PrintDefaults()
	}
	selection, sizes := selectionFlags(flags), sizeFlags(flags)
	list := flags.Bool("list", false, "list the suites, their rows and the systems")
	build := flags.String("millrace", "bin/millrace", "the `BUILD`, if none follows the flags")
	flags.IntVar(&r.Runs, "runs", 3, "interleaved runs")
	flags.DurationVar(&r.HostLink.Delay, "host-delay", 0, "one-way delay between hosts, such as 250us")
	var hostRate size.Bytes
	flags.Var(&hostRate, "host-rate", "`BYTES` a second that each host can send, and receive, such as 120MiB")
	flags.Func("env", "a setting of Millrace, as `MILLRACE_KEY=VALUE`; may be repeated", func(v string) error { r.Env = append(r.Env, v); return nil })
	flags.StringVar(&r.Dir, "dir", os.TempDir(), "`DIRECTORY` on the disk to measure; it takes up to 16 GiB")
	flags.StringVar(&r.Memory, "memory", testenv.TmpfsDir, "`DIRECTORY` on a tmpfs")
	flags.StringVar(&r.Profiles, "profiles", "", "`DIRECTORY` for CPU profiles of the processes of a layout")
	flags.StringVar(&p.json, "json", "bench/out/report.json", "`FILE` for all samples; empty for none")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if r.Progress, r.HostLink.Rate, r.Builds = os.Stderr, int64(hostRate), flags.Args(); len(r.Builds) == 0 {
		r.Builds = []string{*build}
	}
	switch {
	case *list:
		return printList(os.Stdout)
	case r.Runs < 1 || !(sizes.Scale > 0) || r.HostLink.Delay < 0 || sizes.Pending < 0 || sizes.Inodes < 0:
		return errors.New("-runs, -scale, -host-delay, -pending and -inodes must be positive")
	case sizes.Small != 0 && sizes.Small < 100 || sizes.Big != 0 && sizes.Big < 8*size.MiB:
		return errors.New("-small must be at least 100, and -big at least 8MiB")
	}
	var err error
	if p.suites, err = selection.Of(suite.All(*sizes)); err != nil {
		return err
	}
	return checkPaths(r)
}

func selectionFlags(flags *flag.FlagSet) *suite.Selection {
	s := &suite.Selection{Suites: []string{"near", "as-it-comes", "far"}}
	names := func(to *[]string, name, usage string) {
		flags.Func(name, usage, func(v string) error { *to = strings.Split(v, ","); return nil })
	}
	names(&s.Suites, "suite", "`SUITES`, separated by commas (default "+strings.Join(s.Suites, ",")+")")
	names(&s.Suites, "write", "the same as -suite, for the `SUITES` through and back")
	names(&s.Only, "only", "`ROWS` of those suites, or some of the suites")
	names(&s.Systems, "systems", "`SYSTEMS` and layouts, instead of each row's own")
	flags.BoolVar(&s.Peers, "peers", true, "measure the other file systems that are on PATH")
	flags.Func("link", "`LINK` to the bucket, instead of each row's own: near or far", func(v string) error {
		if s.Link = map[string]*relay.Link{"near": {}, "far": new(system.Far())}[v]; s.Link == nil {
			return errors.New("want near or far")
		}
		return nil
	})
	return s
}

func sizeFlags(flags *flag.FlagSet) *suite.Sizes {
	s := &suite.Sizes{}
	flags.Float64Var(&s.Scale, "scale", 1, "`FACTOR` for all sizes and counts; below 1, also for waits")
	flags.Var(&s.Big, "big", "`SIZE` of the large file, instead of each row's own")
	flags.IntVar(&s.Small, "small", 0, "number of small files, instead of 10,000; some rows use a part or a multiple")
	flags.IntVar(&s.Pending, "pending", 0, "number of files in the row pending, instead of 1,000,000")
	flags.IntVar(&s.Inodes, "inodes", 0, "number of files in the row inodes, instead of 10,000,000")
	return s
}

// checkPaths finds mistakes before the first bucket is filled, and makes the directories absolute.
func checkPaths(r *work.Runner) (err error) {
	for _, build := range r.Builds {
		if _, err := exec.LookPath(build); err != nil {
			return fmt.Errorf("no build of millrace (flags come first; `make build` makes one): %w", err)
		}
	}
	for _, dir := range []*string{&r.Dir, &r.Memory} {
		if *dir, err = filepath.Abs(*dir); err != nil {
			return err
		}
	}
	if r.Profiles == "" {
		return nil
	}
	return os.MkdirAll(r.Profiles, 0o755)
}

func printList(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, s := range suite.All(suite.Sizes{}) {
		fmt.Fprintf(t, "%s: %s\n", s.Name, s.About)
		for _, row := range s.Rows {
			fmt.Fprintf(t, "  %s\t%s\n", row.Name, strings.Join(suite.Names(row.Systems), ", "))
		}
	}
	fmt.Fprintln(t, "\nRows that only use files also run on:", strings.Join(suite.Names(suite.Catalog()), ", "))
	return t.Flush()
}
