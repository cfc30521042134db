package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"millrace/launch"
)

// The exit statuses that scripts may rely on.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

// run is the whole program: it runs the command that args name and returns the
// exit status. Data goes to stdout, everything else to stderr.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	process, err := launch.BeginProcess(ctx, os.Args, os.Environ())
	if err != nil {
		_, _ = fmt.Fprintln(stderr, "millrace:", err)
		return exitFailed
	}
	defer func() {
		if r := recover(); r != nil {
			_ = process.Revert(ctx, fmt.Errorf("panic: %v", r)) // it returns unless this is the start of an upgrade
			panic(r)
		}
	}()
	a := &app{printer: &printer{stdout: stdout, stderr: stderr}, environ: os.Environ(), args: args, process: process}
	root := newRootCommand(a) //nolint:contextcheck // cobra carries it
	root.SetArgs(args)
	root.SetIn(stdin)
	cmd, err := root.ExecuteContextC(ctx)
	err = process.Revert(ctx, err)
	if a.log != nil {
		a.log.Close() //nolint:contextcheck // counts are printed also after a signal
	}
	var usage usageError
	var wrong *launch.SettingsError
	var status exitError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &usage), errors.As(err, &wrong):
		_, _ = fmt.Fprintf(stderr, "millrace: %s\nusage: %s\n", errorText(err), cmd.UseLine())
		return exitUsage
	case errors.Is(err, errReported):
		return exitFailed
	default:
		_, _ = fmt.Fprintf(stderr, "millrace: %s%s\n", errorText(err), a.mastersHint(ctx, err))
		return exitFailed
	}
}

// errReported is a failure that has already been printed.
var errReported = errors.New("failed")

// exitError is the exit status of a child, which has said why.
type exitError int

func (e exitError) Error() string { return fmt.Sprint("exit status ", int(e)) }

// usageError is a wrong command line.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

func usagef(format string, a ...any) error { return usageError{fmt.Errorf(format, a...)} }

func newRootCommand(a *app) *cobra.Command {
	root := &cobra.Command{
		Use:           "millrace",
		Short:         "A distributed cache and file system over S3, Azure, Google Cloud Storage and HDFS",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetOut(a.stdout) // before the completion command looks for it
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	f := root.PersistentFlags()
	f.String("config", "", "configuration `FILE` (MILLRACE_CONFIG; default: that of init or join)")
	f.String("masters", "", "gRPC addresses of the masters, `HOST:PORT[,...]` (MILLRACE_MASTERS; default 127.0.0.1:7760)")
	f.String("log-level", "", "log `LEVEL`: debug, info, warn or error")
	f.String("log-format", "", "log `FORMAT`: text or json")
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, c := range commands {
			c.GroupID = title
			root.AddCommand(c)
		}
	}
	group("Get started", newUpCommand(a), newInitCommand(a), newJoinCommand(a), newUFSCommand(a), newMountCommand(a), newUmountCommand(), newStatusCommand(a))
	group("Read and change files", newLsCommand(a), newStatCommand(a), newDuCommand(a), newCatCommand(a), newGetCommand(a),
		newPutCommand(a), newMkdirCommand(a), newMvCommand(a), newRmCommand(a), newLocksCommand(a))
	group("Control the cache", append([]*cobra.Command{newLoadCommand(a), newJobsCommand(a), newFreeCommand(a), newSyncCommand(a)}, newRuleCommands(a)...)...)
	group("Keep data safe", newFlushCommand(a), newPendingCommand(a), newRecoveryCommand(a), newSnapshotCommand(a), newCloneCommand(a),
		newCopyCommand(a), newFsckCommand(a), newEncodeCommand(a))
	group("Run a cluster", newMasterCommand(a), newWorkerCommand(a), newGatewayCommand(a), newCSICommand(a), newAgentCommand(a),
		newHostsCommand(a), newMastersCommand(a), newWorkersCommand(a), newLeaveCommand(a), newRemountCommand(a), newConfigCommand(a))
	group("Control access", newCertsCommand(a), newAccessCommand(a), newTokensCommand(a), newSecretsCommand(a))
	group("Find a problem", newDoctorCommand(a), newTopCommand(a), newTraceCommand(a), newLogLevelCommand(a), newDebugCommand(a))
	const about = "About this program"
	group(about, newVersionCommand(a), newManualsCommand())
	root.SetCompletionCommandGroupID(about)
	root.InitDefaultCompletionCmd()
	root.SetHelpCommand(helpCommand(root))
	root.SetHelpCommandGroupID(about)
	strict(root)
	return root
}

// strict turns wrong arguments into usage errors for all commands, and likewise a group of commands
// that is called without one.
func strict(c *cobra.Command) {
	for _, sub := range c.Commands() {
		strict(sub)
	}
	if c.HasSubCommands() && c.RunE == nil && c.Run == nil {
		c.Args = cobra.ArbitraryArgs
		c.RunE = func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usagef("unknown command %q%s", args[0], suggestions(c, args[0]))
			}
			return usagef("a command is needed: %s", strings.Join(commandNames(c), ", "))
		}
		return
	}
	check := c.Args
	if check == nil {
		check = cobra.NoArgs
	}
	c.Args = func(c *cobra.Command, args []string) error {
		if err := check(c, args); err != nil {
			return usageError{err}
		}
		return nil
	}
}

// helpCommand replaces cobra's, which exits 0 for an unknown command.
func helpCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Show the help of a command",
		Args:  cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			c, rest, err := root.Find(args)
			if err != nil || len(rest) > 0 {
				return usagef("unknown command %q", strings.Join(args, " "))
			}
			return c.Help()
		},
	}
}

func suggestions(c *cobra.Command, name string) string {
	c.SuggestionsMinimumDistance = 2
	if list := c.SuggestionsFor(name); len(list) > 0 {
		return ", did you mean " + strings.Join(list, " or ") + "?"
	}
	return ""
}

func commandNames(c *cobra.Command) []string {
	var list []string
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			list = append(list, sub.Name())
		}
	}
	return list
}

// choice is a flag with a fixed set of values.
type choice struct {
	value *string
	from  []string
}

func (c *choice) String() string { return *c.value }
func (c *choice) Type() string   { return strings.Join(c.from, "|") }
func (c *choice) Set(s string) error {
	if slices.Contains(c.from, s) {
		*c.value = s
		return nil
	}
	return fmt.Errorf("want %s", strings.Join(c.from, " or "))
}
