package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/internal/nspath"
	"millrace/launch"
)

// mountHelper is the name under which mount(8) calls this program for a line
// of fstab, or for `mount -t millrace`.
const mountHelper = "mount.millrace"

// remountHelper is that name for a mount which mount(8) knows only from the mount table.
const remountHelper = "mount.fuse.millrace"

// defaultMasterPort is that of a master whose address names none.
const defaultMasterPort = "7760"

// withMasterPort returns an address with a port.
func withMasterPort(address string) string {
	if _, _, err := net.SplitHostPort(address); err != nil {
		return net.JoinHostPort(strings.Trim(address, "[]"), defaultMasterPort)
	}
	return address
}

// systemDataDir is for mounts at boot time, when HOME is not set, unless they name another.
const systemDataDir = "/var/lib/millrace/mount"

// runAs is run for a whole command line, the program's own name first: what
// mount(8) says to its helper becomes a mount in the background.
func runAs(ctx context.Context, argv []string, stdin io.Reader, stdout, stderr io.Writer) int {
	home := os.Getenv("HOME")
	if home == "" && os.Getuid() != 0 { // mount(8) leaves HOME out for users, too
		home, _ = launch.HomeDir() // without one, the system's directory is as good as any
	}
	args, err := commandLine(argv, home)
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "%s: %v\n", mountHelper, err)
		return exitUsage
	}
	return run(ctx, args, stdin, stdout, stderr)
}

// commandLine returns the arguments of a command line, without the name.
func commandLine(argv []string, home string) ([]string, error) {
	if len(argv) == 0 || !slices.Contains([]string{mountHelper, remountHelper}, filepath.Base(argv[0])) {
		return argv[min(1, len(argv)):], nil
	}
	return helperArgs(argv[1:], home)
}

const helperUsage = "want SOURCE MOUNTPOINT [-o OPTIONS], where SOURCE is [MASTER[,...]]:/PATH"

// helperCall is what mount(8) said to its helper.
type helperCall struct {
	places, options []string
	sloppy, fake    bool
}

// parseHelperCall reads the arguments of mount(8)'s helpers, which are
// described in mount(8) under "EXTERNAL HELPERS".
func parseHelperCall(args []string) (c helperCall, err error) {
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		switch {
		case arg == "-o" || arg == "-t" || arg == "-N":
			if len(args) == 0 {
				return c, fmt.Errorf("%s needs a value; %s", arg, helperUsage)
			}
			value := args[0]
			args = args[1:]
			switch arg {
			case "-o":
				c.options = append(c.options, strings.Split(value, ",")...)
			case "-N":
				return c, fmt.Errorf("-N %s: other mount namespaces are not supported", value)
			}
		case strings.HasPrefix(arg, "-") && len(arg) > 1 && strings.Trim(arg[1:], "sfnv") == "":
			c.sloppy = c.sloppy || strings.Contains(arg, "s")
			c.fake = c.fake || strings.Contains(arg, "f")
		case strings.HasPrefix(arg, "-"):
			return c, fmt.Errorf("unknown flag %s; %s", arg, helperUsage)
		default:
			c.places = append(c.places, arg)
		}
	}
	if len(c.places) != 2 {
		return c, fmt.Errorf("%d arguments; %s", len(c.places), helperUsage)
	}
	return c, nil
}

// helperArgs translates the arguments of mount(8)'s helper to ours.
func helperArgs(args []string, home string) ([]string, error) {
	c, err := parseHelperCall(args)
	if err != nil {
		return nil, err
	}
	if slices.Contains(c.options, "remount") && !c.fake {
		return c.remountArgs(), nil
	}
	masters, root, err := parseMountSource(c.places[0])
	if err != nil {
		return nil, err
	}
	if c.fake { // mount -f: everything but the mount
		return []string{"version"}, nil
	}
	out := []string{"mount", "--background", "--unless-mounted", "--path", root}
	if masters != "" {
		out = append(out, "--masters", masters)
	}
	return append(out, c.flags(home)...), nil
}

// remountArgs leaves out the options that the kernel adds to the mount table.
func (c *helperCall) remountArgs() []string {
	c.options = slices.DeleteFunc(c.options, func(o string) bool {
		name, _, _ := strings.Cut(o, "=")
		return slices.Contains([]string{"remount", "user_id", "group_id", "max_read"}, name)
	})
	_, options := c.sortOptions("")
	if slices.Contains(c.options, "rw") {
		options = append(options, "rw")
	}
	return []string{"remount", "-o", strings.Join(options, ","), "--", c.places[1]}
}

// flags translates the options and the mount point.
func (c *helperCall) flags(home string) []string {
	out, passed := c.sortOptions(home)
	if len(passed) > 0 {
		out = append(out, "-o", strings.Join(passed, ","))
	}
	return append(out, "--", c.places[1])
}

// sortOptions returns the flags that some options become, and the options that stay.
func (c *helperCall) sortOptions(home string) (out, passed []string) {
	http, dataDir := "127.0.0.1:0", "" // any port: a host has many mounts
	if home == "" && !c.configuresDataDir() {
		dataDir = systemDataDir
	}
	for _, o := range c.options {
		name, value, _ := strings.Cut(o, "=")
		switch name {
		case "config", "log_level":
			out = append(out, "--"+strings.ReplaceAll(name, "_", "-"), value)
		case "data_dir":
			dataDir = value
		case "http_listen":
			http = value
		case "acl", "noacl", "hard", "soft", "allow_other", "exec", "noexec", "uid", "gid", "umask", "file_mode", "dir_mode", "list_xattrs", "passthrough", "no_open", "read_ahead", "locks", "nonempty", "default_permissions", "ro":
			passed = append(passed, o)
		default:
			if !ignoredOption(name) && !c.sloppy {
				passed = append(passed, o) // and refused by name
			}
		}
	}
	if dataDir != "" {
		out = append(out, "--data-dir", dataDir)
	}
	return append(out, "--http-listen", http), passed
}

// configuresDataDir reports whether the file of the option config sets fuse.data_dir. The mount
// itself reports what is wrong with that file, and is the only reader of one that is a pipe.
func (c *helperCall) configuresDataDir() bool {
	src := launch.Sources(nil)
	for _, o := range c.options {
		if name, ok := strings.CutPrefix(o, "config="); ok {
			src.File = name
		}
	}
	info, err := os.Stat(src.File)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	if src.Data, err = os.ReadFile(src.File); err != nil {
		return false
	}
	_, loaded, err := launch.Load(src)
	return err == nil && loaded.Origin("fuse.data_dir") != ""
}

// ignoredOption reports whether an option of mount(8) changes nothing here:
// because it is always so, or because it is for mount(8) alone. mount(8) says
// rw when nobody said anything.
func ignoredOption(name string) bool {
	switch name {
	case "", "rw", "defaults", "nosuid", "nodev", "suid", "dev", "async", "auto", "noauto", "nofail", "_netdev",
		"user", "nouser", "users", "owner", "group", "comment",
		"atime", "noatime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime", "lazytime", "nolazytime":
		return true
	}
	return strings.HasPrefix(name, "x-") || strings.HasPrefix(name, "X-")
}

// parseMountSource takes [MASTER[,...]]:/PATH apart. A master without a port
// has the default one; no master leaves them to the configuration.
func parseMountSource(source string) (masters, root string, err error) {
	before, after, ok := strings.Cut(source, ":/")
	if !ok || strings.HasPrefix(after, "/") {
		return "", "", fmt.Errorf("source %q: want [MASTER[,...]]:/PATH, as in :/ or 10.0.0.1:7760,10.0.0.2:7760:/images", source)
	}
	if before == "" {
		return "", nspath.Clean("/" + after), nil
	}
	list := strings.Split(before, ",")
	for i, m := range list {
		if m == "" {
			return "", "", fmt.Errorf("source %q: an empty master", source)
		}
		list[i] = withMasterPort(m)
		if _, _, err := net.SplitHostPort(list[i]); err != nil {
			return "", "", fmt.Errorf("source %q: %q is not HOST or HOST:PORT", source, m)
		}
	}
	return strings.Join(list, ","), nspath.Clean("/" + after), nil
}
